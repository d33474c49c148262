# Advisories appear without any change here, so the audit also runs daily.
name: Audit

on:
  schedule:
    - cron: "43 5 * * *"
  pull_request:
    paths: ["**/Cargo.toml", Cargo.lock, .ci/deny.toml]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/run audit
