name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule: # Each night, every part runs as `.ci/run full PART`.
    - cron: "7 1 * * *"
  workflow_dispatch: # The same on request, as before a release.

env:
  BREADTH: ${{ contains(fromJSON('["schedule", "workflow_dispatch"]'), github.event_name) && 'full' || '' }}

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        part:
          - lint
          - test
          - installed
          - system
          - python
          - python 3.14t
          - torch
          - neighbours
          - lowest
          - services kafka
          - services redis
          - services postgres
          - services etcd
          - services prometheus
          - services browser
          - services diagrams
          - services backends
          - services hosts
          - services model
          - services balancers
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # some tests run earlier releases, which they take from the history
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
          cache: pip
          cache-dependency-path: requirements-dev.txt
      - if: contains(fromJSON('["system", "python", "python 3.14t", "torch", "neighbours", "lowest", "services redis", "services prometheus"]'), matrix.part)
        uses: mamba-org/setup-micromamba@v2 # for the Pythons, servers and PyTorch from conda-forge
      - if: matrix.part == 'test' # as long as that of macOS, which leaves little room for the path of a socket
        run: |
          mkdir -p "$LONG_TMPDIR"
          echo "TMPDIR=$LONG_TMPDIR" >>"$GITHUB_ENV"
        env:
          LONG_TMPDIR: /tmp/var/folders/zz/zyxvpxvq6csfxvn_n0000000000000_long/T
      - if: matrix.part != 'services hosts'
        run: .ci/run ${{ env.BREADTH }} ${{ matrix.part }}
      - if: matrix.part == 'services hosts' # network namespaces need root
        run: sudo --preserve-env env "PATH=$PATH" .ci/run ${{ env.BREADTH }} ${{ matrix.part }}

  smoke:
    name: smoke test on ${{ matrix.system }}
    runs-on: ${{ matrix.system }}
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        system: [macos-latest, windows-latest]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - run: python -m pip install ".[http,postgres,django,celery]" pytest pytest-timeout
      - run: python -m pytest -c tests/platforms/smoke.ini tests/platforms/test_smoke.py
