//! Commands for the operators of an ensemble. [`log`] and [`snapshot`] read the files of a server;
//! the others ask running servers.

pub(crate) mod admin;
pub(crate) mod doctor;
pub(crate) mod log;
pub(crate) mod reconfig;
pub(crate) mod server;
pub(crate) mod snapshot;
