# `.ci/nightly`, with its stages side by side.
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
          - rotation scenarios newer-server old-servers kerberos aws-lc-rs comparison
          - sessions commands simulator server-memory
          - mistakes interleavings chaos-mistakes
          - blocked-runtime losses soak chaos
          - fuzz
          - mutants
          - features instructions bench miri oldest-rust platforms newest released mixed-releases api packages dependencies
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # `released`, `mixed-releases` and `api` need the released commits
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: rustup toolchain install nightly --profile minimal
      - if: contains(matrix.stages, 'dependencies')
        run: cargo install --locked cargo-deny
      - run: .ci/nightly --strict ${{ matrix.stages }}
