name: Prepare
description: Installs what the Rust image lacks.
inputs:
  packages:
    description: Debian packages that the job needs.
    required: true
  cache:
    description: Whether compiled dependencies and installed servers are kept between runs.
    default: "false"
runs:
  using: composite
  steps:
    # Debian 12 has Node 18, and the console's tests need 26.
    - uses: actions/setup-node@v4
      with:
        node-version: 26
    - shell: bash
      env:
        PACKAGES: ${{ inputs.packages }}
        DEBIAN_FRONTEND: noninteractive
      run: |
        # The checkout belongs to the runner's user, and the container runs as root.
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        apt-get update --quiet
        xargs apt-get install --yes --quiet --no-install-recommends <<< "$PACKAGES"
        rustup toolchain install
    # It keeps the compiled dependencies, and never the crates of the workspace.
    - uses: Swatinem/rust-cache@v2
      if: inputs.cache == 'true'
      with:
        cache-directories: ~/.cache/headwater/programs
