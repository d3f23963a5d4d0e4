name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
env:
  CARGO_INCREMENTAL: 0

jobs:
  # Together, these jobs run each default stage of `.ci/run` once. To reproduce one, pass its stages
  # to that script.
  check:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: lint, stages: format injected-bugs lints scripts core }
          - { name: docs, stages: guide links docs }
          - { name: test, stages: tests costs bursts }
          - { name: examples, stages: examples quickstart }
          - { name: release, stages: dependencies packages }
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - if: matrix.name == 'lint'
        uses: docker://rhysd/actionlint:1.7.12
      # Pinned, because warnings fail these jobs, and each release of Rust adds lints.
      - run: rustup toolchain install 1.100.1 --profile minimal --component clippy,rustfmt && rustup default 1.100.1
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.name }}
      - if: contains(matrix.stages, 'dependencies')
        uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny
      # Some tests of zk need user namespaces, which Ubuntu restricts.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # Builds with all features need the Kerberos headers.
      - run: .ci/install kerberos
      - run: .ci/run --strict ${{ matrix.stages }}

  # What a contributor runs first. Tests that need a missing program, such as ZooKeeper, skip themselves.
  macos:
    runs-on: macos-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - uses: Swatinem/rust-cache@v2
      - run: cargo test

  # All tests compile, and those that need neither Unix nor a real ZooKeeper run.
  windows:
    runs-on: windows-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - uses: Swatinem/rust-cache@v2
      - run: cargo test --no-run
      - run: cargo test --lib --test protocol --test client --test explore --test cli
      - run: cargo test --test conformance -- --skip real

  msrv:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: Swatinem/rust-cache@v2
      - run: .ci/nightly --strict oldest-rust

  features:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: rustup toolchain install nightly --profile minimal
      - uses: Swatinem/rust-cache@v2
      - run: .ci/install kerberos
      - run: .ci/nightly features -- each

  fuzz:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install nightly --profile minimal
      # Caches cargo-fuzz and the downloads. The builds change with each nightly compiler.
      - uses: Swatinem/rust-cache@v2
        with:
          cache-targets: false
      - run: FUZZ_TIMEOUT=10 .ci/nightly fuzz -- 20
