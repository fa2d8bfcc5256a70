# Each stage of .ci/run is a job. A tag such as v0.1.0 makes a release, if all jobs pass. Before
# the first tag, the repository's settings need: Pages, source "GitHub Actions"; Environments,
# github-pages: allow tags "v*"; the website's address under "About"; and private vulnerability
# reporting, to which SECURITY.md refers.
name: ci
on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

# A new push to a pull request cancels its old run.
concurrency:
  group: ${{ github.workflow }}-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

permissions:
  contents: read

jobs:
  stage:
    name: ${{ matrix.stage }}
    strategy:
      fail-fast: false
      matrix:
        stage: [lint, readme, slow, platforms]
    runs-on: ubuntu-latest
    # As root on Debian, where set-up installs all that tests need.
    container: python:3.14-bookworm
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0  # A test updates boards from the firmware of an old commit.
      - run: git config --system --add safe.directory "$PWD"
      - if: matrix.stage == 'platforms'
        uses: mamba-org/setup-micromamba@v2
      - run: .ci/run ${{ matrix.stage }}

  spec:
    runs-on: ubuntu-latest  # it has Java
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: make spec ARGS="quick thorough simulations controls guards traces" SEED=1

  home-assistant:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      # Pinned, so that their new release cannot hold up ours. nightly.yml tries the newest.
      - run: pip install homeassistant==2026.12.4 paho-mqtt==2.2.0
      - run: python -m tests.project.real_home_assistant

  release:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [stage, spec, home-assistant]
    runs-on: ubuntu-latest
    # On the runner itself, AppArmor denies Mosquitto a config in a temporary folder.
    container: python:3.14-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0  # A test updates boards from the firmware of an old commit.
      - run: git config --system --add safe.directory "$PWD"
      - run: apt-get update && xargs apt-get install --yes --no-install-recommends mosquitto prometheus xvfb xauth <host_ui/viewer/debian-packages.txt
      - run: .ci/release "${GITHUB_REF_NAME#v}" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: build/release

  # The container has no `gh`, and only this job needs a token that can write.
  publish:
    needs: release
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: gh release create "$GITHUB_REF_NAME" --notes-file notes.md *.{whl,tar.gz,bin}
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  site:
    needs: publish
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
          python-version-file: .python-version
      - run: make docs REPO_URL="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - uses: actions/upload-pages-artifact@v3
        with:
          path: build/site
      - uses: actions/deploy-pages@v4
