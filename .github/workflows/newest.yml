# Most dependencies have no upper version bound. This finds a release that removes a private name that Holon uses.
name: Newest versions

on:
  schedule:
    - cron: "43 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  newest:
    name: Python ${{ matrix.python }} ${{ matrix.extra }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        include:
          - python: "3.x" # the newest release
          - python: "3.14" # Ray has no wheels for a new Python until months later
            extra: ray
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: ${{ matrix.python }}
          check-latest: true
      - run: .ci/run newest ${{ matrix.extra }}
