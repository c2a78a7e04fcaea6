name: Release

# A run on request builds and tests the packages, and publishes nothing.
on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  notes:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The records of the matrix name earlier commits.
          fetch-depth: 0
      - run: rustup toolchain install
      - run: cargo xtask release-notes "$GITHUB_REF_NAME" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME" > /tmp/notes.md
      - uses: actions/upload-artifact@v4
        with:
          name: notes
          path: /tmp/notes.md

  packages:
    strategy:
      fail-fast: false
      matrix:
        include:
          - architecture: x86_64
            runner: ubuntu-24.04
          - architecture: aarch64
            runner: ubuntu-24.04-arm
    runs-on: ${{ matrix.runner }}
    # Link-time optimisation runs on one core, and the checks build their harness afterwards.
    timeout-minutes: 180
    container:
      # The program needs at least the glibc of the system that built it.
      image: rust:bookworm
      # The checks create namespaces and mount file systems.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          packages: binutils ca-certificates debootstrap dpkg-dev jq procps python3-pip rpm umoci zstd
      # The servers of the tests are pinned only for x86-64. MongoDB has no build for Debian on arm64.
      - if: matrix.architecture == 'aarch64'
        working-directory: /tmp
        run: |
          archive=mongodb-linux-aarch64-ubuntu2204-8.0.23.tgz
          curl --fail --remote-name-all "https://fastdl.mongodb.org/linux/$archive" "https://fastdl.mongodb.org/linux/$archive.sha256"
          sha256sum --check "$archive.sha256"
          mkdir mongodb && tar --extract --file "$archive" --directory mongodb --strip-components=1
          echo HEADWATER_MONGOD_DIR=/tmp/mongodb/bin >> "$GITHUB_ENV"
      - run: cargo xtask package
      - run: cargo xtask check-package tar image deb rpm
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.architecture }}
          path: target/packages/
          if-no-files-found: error

  publish:
    needs: [notes, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      id-token: write
      attestations: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
      - name: Join the files and checksums of both platforms
        run: |
          mkdir release
          cat packages-*/SHA256SUMS > release/SHA256SUMS
          mv packages-*/headwater* release/
          cd release && sha256sum --check SHA256SUMS
      - uses: actions/attest-build-provenance@v2
        with:
          subject-checksums: release/SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "Headwater ${GITHUB_REF_NAME#v}" --notes-file notes/notes.md release/*
