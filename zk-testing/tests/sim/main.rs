//! Simulated runs with faults: a fixed range of seeds, and a range that `ZK_TEST_ROTATION` moves.

#[path = "../../examples/simulate/args.rs"]
mod args;
mod flags;
mod runs;
