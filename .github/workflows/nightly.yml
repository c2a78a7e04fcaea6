name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  # The parts share this build.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          packages: python3-pip zstd
          cache: "true"
      - run: RUSTC_WRAPPER="$PWD/.ci/optimise" cargo xtask test --tier matrix --no-run
      # An artifact would lose the times and modes of single files.
      - run: tar --create --zstd --format=posix --file /tmp/build.tar.zst target
      - uses: actions/upload-artifact@v4
        with:
          name: build
          path: /tmp/build.tar.zst
          compression-level: 0
          retention-days: 1

  nightly:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        # The parts of `xtask/src/matrix.rs`.
        part:
          - rustdoc
          - simulation
          - fresh-seeds-1
          - fresh-seeds-2
          - fresh-seeds-3
          - fresh-seeds-4
          - fresh-seeds-5
          - fresh-seeds-6
          - fresh-cases
          - upgrade
          - older-upgrades
          - older-daemons
          - ddl-6-7
          - ddl-8.0
          - ddl-8.3
          - sharding
          - undo
          - reading
          - failover
          - restore
          - follow
          - stores
          - production
          - other
          - large
    runs-on: ubuntu-24.04
    # Twice the budget of a part on two cores.
    timeout-minutes: 120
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
      - uses: actions/download-artifact@v4
        with:
          name: build
          path: /tmp
      # Cargo compiles again whatever is newer than the build, as a fresh checkout is.
      - run: |
          tar --extract --file /tmp/build.tar.zst && rm /tmp/build.tar.zst
          find . \( -name target -o -name .git \) -prune -o -exec touch --no-dereference --date=@0 {} +
      - run: RUSTC_WRAPPER="$PWD/.ci/optimise" cargo xtask test --matrix ${{ matrix.part }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: record-${{ matrix.part }}
          path: |
            tests/matrix/${{ matrix.part }}.txt
            target/matrix/${{ matrix.part }}.log

  # An advisory can appear on any day, so it does not fail the gate of an unrelated change.
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: rust:bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          packages: python3-pip zstd
      - run: cargo xtask deny
