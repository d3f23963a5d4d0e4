# Runs every stage of `.ci/nightly`, in parallel jobs.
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
          - sessions without-hooks commands simulator server-memory
          - injected-bugs interleavings chaos-injected-bugs
          - blocked-runtime losses soak chaos
          - bursts prometheus backups credentials upgrades
          - windows 32-bit
          - fuzz
          - mutants
          - features instructions bench miri oldest-rust platforms newest released mixed-releases api packages dependencies
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # `released`, `mixed-releases` and `api` need the released commits
      - run: rustup toolchain install stable --profile minimal --component clippy && rustup default stable
      - run: rustup toolchain install nightly --profile minimal
      - if: contains(matrix.stages, 'dependencies')
        uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny
      # Some stages expect that an earlier one has installed these.
      - run: .ci/install zookeeper kerberos
      - run: .ci/nightly --strict ${{ matrix.stages }}
