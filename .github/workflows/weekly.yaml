name: Weekly

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    name: List suites
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - id: list
        run: |
          suites=$(python3 tests/suites.py matrix release weekly kvm)
          echo "suites=$suites" >> "$GITHUB_OUTPUT"

  suites:
    needs: list
    uses: ./.github/workflows/suites.yaml
    with:
      suites: ${{ needs.list.outputs.suites }}

  vulncheck:
    name: make vulncheck
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: make vulncheck
