//! Commands for whole trees. They read and write with [`crate::tree`]. Begin reading at [`list`].

pub(crate) mod copy;
pub(crate) mod diff;
pub(crate) mod download;
pub(crate) mod ephemerals;
pub(crate) mod export;
pub(crate) mod find;
pub(crate) mod import;
pub(crate) mod list;
pub(crate) mod mirror;
pub(crate) mod quota;
pub(crate) mod rename;
pub(crate) mod upload;
pub(crate) mod usage;
