name: Set up
description: Installs what .ci/run expects, in a container of the image `rust` or on a runner, after the checkout.

runs:
  using: composite
  steps:
    # The checkout belongs to another user than that of the container.
    - name: Trust the checkout
      shell: bash
      run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - name: Install Debian's packages
      shell: bash
      run: .ci/install iproute2 procps python3-venv
    # A fixed version, so that new lints of Clippy do not fail unrelated changes.
    - name: Install the Rust version of Cargo.toml
      shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
    - uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
        generate-run-shell: false
