# Runs the stale deep jobs. To keep their passes, unpack the artifact in the repository, and commit.
name: Deep jobs

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      names:
        description: Only these jobs or groups, with spaces between them
        type: string
      minutes:
        description: The time limit in minutes, at most 330
        type: number
        default: 330

permissions:
  contents: read

concurrency: deep-${{ github.ref }}

jobs:
  deep:
    name: .ci/run --deep
    runs-on: ubuntu-24.04
    timeout-minutes: 355
    # The scripts install Debian's packages. Some jobs mount file systems and make namespaces.
    container:
      image: rust:1-bookworm
      options: --init --privileged
    steps:
      # The rolling upgrades build the releases from the history.
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - name: Run the stalest jobs
        shell: bash
        run: |
          read -ra names <<<"$NAMES"
          .ci/run --deep "$MINUTES" "${names[@]}"
        env:
          NAMES: ${{ inputs.names }}
          MINUTES: ${{ inputs.minutes || 330 }}
      # Each pass is written at once, so the passes before a failure count, too.
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: deep-jobs
          include-hidden-files: true
          path: |
            .ci/passed.txt
            spec/record.json
