name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

# A new push to a pull request cancels the run before it. Each push to main has a run of its own.
concurrency:
  group: ci-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  run:
    name: .ci/run
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The scripts install Debian's packages. Some tests mount file systems and make namespaces.
    container:
      image: rust:1-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/run

  macos:
    name: Type check for macOS
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/run macos

  each-commit:
    name: Every commit builds
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          ref: ${{ github.event.pull_request.head.sha }}
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/each-commit "$BASE"
        env:
          BASE: ${{ github.event.pull_request.base.sha }}
