# Every night, run what .ci/run leaves out, and try random seeds that no run has had.
# docs/how-to/change-raftnow.md says what to do with a seed that fails.
name: nightly
on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  campaign:
    runs-on: ubuntu-latest
    # On the runner itself, AppArmor denies Mosquitto a config in a temporary folder.
    container: python:3.14-bookworm
    strategy:
      fail-fast: false
      matrix:
        target:
          - fuzz RUNS=2000
          - fuzz RUNS=300 PROFILE=provisioning
          - powercuts SEEDS=600
          - timelines
          - soak MINUTES=10
          - flaky RUNS=3
          - nightly ARGS=--no-skips
          - mutants
          - bare
          - spec ARGS="simulations traces"
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0  # A test updates boards from the firmware of an old commit.
      - run: git config --system --add safe.directory "$PWD"
      - run: apt-get update && xargs apt-get install --yes --no-install-recommends default-jre-headless mosquitto prometheus xvfb xauth <host_ui/viewer/debian-packages.txt
      # A campaign counts up from its first seed, so each night gets a range of 10,000.
      - run: make ${{ matrix.target }} SEED=${{ github.run_number }}0000

  oldest-dependencies:
    runs-on: ubuntu-latest
    container: python:3.14-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: make images qt && .ci/wheel oldest

  newest-home-assistant:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.x"
          check-latest: true
      - run: pip install homeassistant aiohasupervisor paho-mqtt
      - run: python -m tests.project.real_home_assistant

  newest-python:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.x"
          check-latest: true
      # Without PYTHON, make prefers the runner's own python3.14.
      - run: make test PYTHON=python3
      - run: .ci/platforms
