name: Set up
description: Installs what .ci/run expects, in a container of the image `rust`, after the checkout.

runs:
  using: composite
  steps:
    # The checkout belongs to another user than that of the container.
    - name: Trust the checkout
      shell: bash
      run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - name: Install Debian's packages
      shell: bash
      run: apt-get update -q && apt-get install -qy --no-install-recommends iproute2 procps python3-venv
    # With another compiler, the record of the check and the passes of deep jobs don't count.
    - name: Install the compiler of the record
      shell: bash
      run: |
        version=$(python3 -c 'import json; print(json.load(open("spec/record.json"))["compiler"].split()[1])')
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
        generate-run-shell: false
