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
          - daily-seeds scenarios kerberos aws-lc-rs against-java distant-peers
          - old-servers keeper solr
          - sessions without-hooks commands simulator server-memory
          - injected-bugs interleavings chaos-injected-bugs
          - long-client-tests losses slow-leader counted-jobs periodic-job soak chaos
          - bursts prometheus backups credentials upgrades
          - windows 32-bit
          - fuzz
          - mutants
          - features miri oldest-rust platforms newest released mixed-releases packages dependencies
        include:
          # Lints and instruction counts depend on the compiler.
          - { stages: instructions bench, rust: 1.100.1 }
    env:
      RUST: ${{ matrix.rust || 'stable' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # `released` and `mixed-releases` need the released commits
      - run: rustup toolchain install "$RUST" --profile minimal --component clippy && rustup default "$RUST"
      - run: rustup toolchain install nightly --profile minimal
      - if: contains(matrix.stages, 'dependencies')
        uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny
      - if: contains(matrix.stages, 'solr')
        uses: mamba-org/setup-micromamba@v2
      # `losses` and some tests of zk need user namespaces, which Ubuntu restricts.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # Some stages expect that an earlier one has installed these.
      - run: .ci/install zookeeper kerberos
      - run: .ci/nightly --strict ${{ matrix.stages }}

  # This server comes from Debian's archive, and runs with Debian's libraries.
  newer-server:
    runs-on: ubuntu-24.04
    container:
      image: rust:1-bookworm
      options: --init
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: .ci/install zookeeper kerberos
      - run: .ci/nightly --strict newer-server

  bare-machine:
    strategy:
      fail-fast: false
      matrix:
        system: [debian-12, debian-13, ubuntu-24.04]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/checks/bare-machine ${{ matrix.system }}
