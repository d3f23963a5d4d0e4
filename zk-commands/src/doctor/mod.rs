//! The parts of `zk doctor`: [`probe`](mod@probe) queries and measures each server, [`checks`]
//! finds problems, and [`report`] prints both. [`membership`] finds out which servers vote, and
//! which belong together. [`divergence`] compares their trees, and [`certificates`] reads the
//! client's certificates.

pub(crate) mod certificates;
pub(crate) mod checks;
pub(crate) mod divergence;
pub(crate) mod membership;
pub(crate) mod probe;
pub(crate) mod report;
mod server_checks;
mod short_duration;
