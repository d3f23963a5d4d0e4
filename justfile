# Daily commands; `just` lists them. Each is plain cargo or a script in `.ci`, so just is optional.

_list:
    @just --list

# The core's tests
core *args:
    cargo test --profile dev -p zk-proto --all-features {{args}}

# Conformance scenarios on tokio and the in-memory server, with an optional filter: `just memory locks`
memory filter="":
    cargo test --profile dev -p zk-tests --test conformance memory::{{filter}}

# Format, lints and documentation of one package
lint package="zk-proto":
    cargo fmt --all --check
    cargo clippy -p {{package}} --all-targets --all-features -- -D warnings
    RUSTDOCFLAGS="-D warnings" cargo doc -p {{package}} --all-features --no-deps

# The guide and the API, in a browser
doc:
    cargo doc -p zk-proto --all-features --no-deps
    cargo doc -p zk-settings --features toml,tls-stores --no-deps
    cargo doc -p zk-tokio -p zk-testing --all-features --no-deps --open

# Simulated runs: `just simulate locks 0..1000`
simulate workload seeds="0..1000":
    cargo run --release -p zk-simulator --features simulator --example simulate -- --workload {{workload}} --seeds {{seeds}}

# Clients on real servers under faults: `just chaos 10`, in minutes
chaos minutes="2":
    cargo run --release -p zk-tests --bin chaos -- --minutes {{minutes}}

# Fuzz targets, for some seconds each
fuzz seconds="60":
    .ci/nightly fuzz -- {{seconds}}

# An in-memory server for experiments
serve:
    cargo run -q -p zk-testing --example serve

# The tests of CI
test:
    .ci/test

# All checks that must pass before a change lands
all:
    .ci/run

# All checks that must pass before a release: `just nightly simulator fuzz` runs two stages, `just nightly servers` a group
nightly *stages:
    .ci/nightly {{stages}}
