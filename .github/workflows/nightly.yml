name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-24.04
    # The most that a hosted runner allows.
    timeout-minutes: 360
    container:
      image: rust:bookworm
      # Some tests create namespaces and mount file systems.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # Tests of upgrades need the commits of earlier releases.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
        with:
          packages: chromium fish iproute2 procps python3-pip zsh zstd
      - run: cargo xtask test --matrix
