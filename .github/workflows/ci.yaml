name: CI

on:
  pull_request:
  push:
    branches: [main] # also fills the image cache that pull requests restore
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: make test
    runs-on: ubuntu-24.04
    timeout-minutes: 25
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: make test
      - run: make docs
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: results-fast
          path: build/test-results/
          retention-days: 14

  debian:
    name: make test (Debian ${{ matrix.debian }})
    runs-on: ubuntu-24.04
    container:
      image: debian:${{ matrix.debian }}-slim
      options: --init
    timeout-minutes: 25
    strategy:
      fail-fast: false
      matrix:
        debian: [12, 13] # Python 3.11 and 3.13
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make python3-venv
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: useradd --create-home tester && chown -R tester .
      - run: runuser -u tester -- make test

  conda:
    name: make test (conda-forge Python ${{ matrix.python }})
    runs-on: ubuntu-24.04
    timeout-minutes: 25
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
    env:
      VERSION: ${{ matrix.python }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: |
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/python" --override-channels -c conda-forge "python=$VERSION"
      - run: FAIRLEAD_PYTHON="$RUNNER_TEMP/python/bin/python" make test

  actionlint:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12

  suites:
    needs: test
    uses: ./.github/workflows/suites.yaml
    with:
      suites: '["merge", "privileged", "external", "e2e"]'
