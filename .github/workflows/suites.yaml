# Runs test suites from tests/suites.toml in parallel, each on its own runner.
name: Suites

on:
  workflow_call:
    inputs:
      suites:
        description: A JSON list of suite names.
        type: string
        required: true

permissions:
  contents: read

jobs:
  images:
    name: Build images
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/images

  suite:
    name: ${{ matrix.suite }}
    needs: images
    runs-on: ubuntu-24.04
    # A suite over its budget only prints a warning. This limit also covers the images that only some suites build.
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(inputs.suites) }}
    env:
      SUITE: ${{ matrix.suite }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the upgrade tests run released commits
          persist-credentials: false
      - uses: ./.github/actions/images
      - run: sudo --preserve-env=FAIRLEAD_CACHE make "test-$SUITE"
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: results-${{ matrix.suite }}
          path: build/test-results/
          retention-days: 14
