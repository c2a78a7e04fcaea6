name: Packages

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    # Link-time optimisation runs on one core.
    timeout-minutes: 120
    container:
      # The program needs at least the glibc of the system that built it.
      image: rust:bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          packages: binutils ca-certificates dpkg-dev rpm
      - run: cargo xtask package
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages/
          if-no-files-found: error
