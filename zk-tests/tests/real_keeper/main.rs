//! Programs, recipes and `zk` on a real ClickHouse Keeper. `.ci/nightly keeper` builds the examples
//! that these tests need, and runs them. Without a Keeper, they fail.

#![cfg(unix)]

mod commands;
mod programs;
mod recipes;
