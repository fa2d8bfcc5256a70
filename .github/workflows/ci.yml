# Each push runs what .ci/run says. A tag such as v0.1.0 makes a release of it, if that went well. Before
# the first tag, the repository's settings need: Pages, source "GitHub Actions"; Environments,
# github-pages: allow tags "v*"; the website's address under "About"; and private vulnerability
# reporting, to which SECURITY.md refers.
name: ci
on:
  push:
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    # As root on Debian, where set-up installs all that tests need.
    container: python:3.11-bookworm
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - run: git config --system --add safe.directory "$PWD"
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run

  spec:
    runs-on: ubuntu-latest  # it has Java
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.13"
      - run: make spec ARGS="quick thorough simulations controls guards traces" SEED=1

  home-assistant:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.14"
      - run: pip install homeassistant paho-mqtt
      - run: python -m tests.project.real_home_assistant

  release:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [test, spec, home-assistant]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - run: .ci/release "${GITHUB_REF_NAME#v}" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - run: gh release create "$GITHUB_REF_NAME" --notes-file build/release/notes.md build/release/*.{whl,tar.gz,bin}
        env:
          GH_TOKEN: ${{ github.token }}

  site:
    needs: release
    runs-on: ubuntu-latest
    permissions:
      contents: read
      pages: write
      id-token: write
    environment: github-pages
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.13"
      - run: make docs
      - uses: actions/upload-pages-artifact@v3
        with:
          path: build/site
      - uses: actions/deploy-pages@v4
