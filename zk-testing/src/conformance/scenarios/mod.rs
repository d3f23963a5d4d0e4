//! The scenarios, grouped by subject. Each is a public function of a
//! [`TestContext`](super::TestContext), named after the behaviour that it checks. The table in
//! `table.rs` lists them all.

mod caching;
mod connections;
mod coordination;
mod ensembles;
mod membership;
mod operations;
mod security;
mod sessions;
mod shared_data;
mod watching;

// The table and the names of tests leave the folders out.
pub use self::{
    caching::*, connections::*, coordination::*, ensembles::*, membership::*, operations::*, security::*, sessions::*,
    shared_data::*, watching::*,
};
