name: Gate

on:
  push:
    branches: [main]
  pull_request:

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-24.04
    # The gate must stay under 70 minutes on two cores.
    timeout-minutes: 90
    container:
      # Ubuntu has Chromium only as a snap. An init process reaps the servers that tests kill.
      image: rust:bookworm
      options: --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # Tests of upgrades need the commits of earlier releases.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
        with:
          packages: procps python3-pip zstd
          cache: "true"
      - run: .ci/run
