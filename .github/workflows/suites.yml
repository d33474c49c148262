# Runs each suite in a job of its own, because GitHub stops a job after six hours.
name: Suites

on:
  schedule:
    - cron: "17 2 * * *"
    - cron: "17 9 * * 6"
  workflow_dispatch:
    inputs:
      names:
        description: Tiers or suites, separated by spaces
        default: release
        required: true
      seed:
        description: The seed of a run to repeat

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  NAMES: ${{ inputs.names || (github.event.schedule == '17 9 * * 6' && 'weekly' || 'nightly') }}

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        run: xargs .ci/run --list <<<"$NAMES" | jq -Rnr '"suites=\([inputs | split(" ")[0]])"' >>"$GITHUB_OUTPUT"

  suite:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    name: ${{ matrix.suite }}
    runs-on: ubuntu-24.04
    timeout-minutes: 355
    # The suites install Debian's packages, mount file systems and make namespaces. `containers` runs
    # on the runner itself, since it connects to the ports that Docker publishes there. `links` and
    # `clients` keep their data in /dev/shm, which has only 64 MB by default.
    container:
      image: ${{ matrix.suite != 'containers' && 'rust:1-bookworm' || '' }}
      options: --init --privileged --shm-size 8g
    steps:
      # The upgrades build the releases from the history.
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - if: matrix.suite == 'containers'
        run: |
          docker pull "$(sed -n 's/^ARG BUILDER=//p' Dockerfile)"
          sudo --preserve-env env PATH="$PATH" HOME="$HOME" .ci/run containers
      - if: matrix.suite != 'containers'
        run: .ci/run "$SUITE" ${SEED:+--seed "$SEED"}
        env:
          SUITE: ${{ matrix.suite }}
          SEED: ${{ inputs.seed }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: result-${{ matrix.suite }}
          path: target/suites
          overwrite: true

  report:
    needs: suite
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: target/suites
          merge-multiple: true
      - run: xargs .ci/run --report <<<"$NAMES" | tee -a "$GITHUB_STEP_SUMMARY"
