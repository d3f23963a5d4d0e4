//! Programs and recipes on a real ClickHouse Keeper. `.ci/nightly keeper` builds the examples
//! that these tests need, and runs them. Without a Keeper, they fail.

#![cfg(unix)]

mod programs;
mod recipes;
