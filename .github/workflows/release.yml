# Builds the packages of a tag, and attaches them to a draft: see docs/internals/releases.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # Some tests mount file systems and make namespaces.
    container:
      image: rust:1-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - name: The tag names the version of Cargo.toml, and the changelog has it
        run: |
          version=$(cargo pkgid --package paxos | sed 's/.*[#@]//')
          test "$GITHUB_REF_NAME" = "v$version"
          mkdir -p target/dist
          awk -v version="$version" '/^## / { wanted = $2 == version; next } wanted' CHANGELOG.md >target/notes.md
          test -s target/notes.md
      - run: .ci/run
      - name: Build the packages
        run: |
          packaging/deb
          packaging/image --binaries target/release --output target/dist/paxos-etcd.tar
          packaging/crates
          cp target/*.deb target/packages/*.tar.gz target/dist
          cd target/dist
          sha256sum paxos* >SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: |
            target/dist
            target/notes.md

  # Only this job may write, and it runs no code of the project or its dependencies.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md dist/*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
