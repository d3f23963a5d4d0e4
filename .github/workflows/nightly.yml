# The second tier, `.ci/nightly`, its stages side by side.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        stages:
          - scenarios newer-server old-servers kerberos comparison
          - sessions worlds
          - mistakes interleavings chaos-mistakes
          - blocked-runtime losses soak chaos
          - fuzz
          - mutants
          - features instructions miri platforms newest released api
    runs-on: ubuntu-latest
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # `released` and `api` need the released commit
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: rustup toolchain install nightly --profile minimal
      - run: .ci/nightly ${{ matrix.stages }}

  dependencies:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: cargo install --locked cargo-deny
      - run: .ci/deny
