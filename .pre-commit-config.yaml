# Runs the ruff that requirements/lint.txt pins. CONTRIBUTING.md says how to switch this on.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: build/venv/bin/ruff check --force-exclude
        language: system
        types: [python]
      - id: ruff-format
        name: ruff format
        entry: build/venv/bin/ruff format --force-exclude
        language: system
        types: [python]
