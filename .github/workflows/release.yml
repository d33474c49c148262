# Builds the packages of a tag, and attaches them to a draft. When the draft is published, this
# workflow publishes the image, the chart and the site: see docs/internals/releases.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  release:
    types: [published]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # Some tests mount file systems and make namespaces.
    container:
      image: rust:1-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v7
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
      # This also builds the site, with the Explorer's recorded stories.
      - run: .ci/run
      - name: Build the packages
        run: |
          packaging/deb
          packaging/image --binaries target/release --output target/dist/paxos-etcd.tar
          packaging/crates
          packaging/package-chart "ghcr.io/${GITHUB_REPOSITORY,,}/etcd" target/dist
          tar -czf target/dist/paxos-site.tar.gz -C target/site .
          cp target/*.deb target/packages/*.tar.gz target/dist
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: |
            target/dist
            target/notes.md

  # Each architecture is built and tried on its own hardware.
  image:
    if: github.event_name == 'push'
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      PAXOS_IMAGE: localhost/paxos/etcd:${{ matrix.architecture }}
      ARCHIVE: dist/paxos-image-${{ matrix.architecture }}.tar.gz
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: docker build --tag "$PAXOS_IMAGE" --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .
      - name: Three nodes start, which they do only if they are checked
        run: docker compose up --detach --wait --no-build
      - run: mkdir dist && docker save "$PAXOS_IMAGE" | gzip >"$ARCHIVE"
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ matrix.architecture }}
          path: dist

  # Only the jobs below may write, and they run no code of the project or its dependencies.
  draft:
    needs: [build, image]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - uses: actions/download-artifact@v8
        with:
          pattern: image-*
          merge-multiple: true
          path: dist
      - run: cd dist && sha256sum paxos* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md dist/*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  registry:
    if: github.event_name == 'release'
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - run: gh release download "$GITHUB_REF_NAME" --pattern 'paxos-image-*' --pattern 'paxos-*.tgz'
      - run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
      - name: Push the image under the tag that the chart names
        run: |
          tag=$(helm show chart paxos-*.tgz | sed -n 's/^appVersion: //p')
          image=ghcr.io/${GITHUB_REPOSITORY,,}/etcd:$tag
          for architecture in amd64 arm64; do
            docker load --input "paxos-image-$architecture.tar.gz"
            docker tag "localhost/paxos/etcd:$architecture" "$image-$architecture"
            docker push "$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
      - run: helm push paxos-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY,,}/charts"

  site:
    if: github.event_name == 'release' && !github.event.release.prerelease
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - run: mkdir site && gh release download "$GITHUB_REF_NAME" --pattern paxos-site.tar.gz --output - | tar -xzC site
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
      - uses: actions/upload-pages-artifact@v5
        with:
          path: site
      - id: deploy
        uses: actions/deploy-pages@v5
