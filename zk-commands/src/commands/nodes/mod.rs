//! Commands for single nodes. Begin reading at [`read`], which has the simplest ones.

pub(crate) mod acl;
pub(crate) mod create;
pub(crate) mod digest;
pub(crate) mod edit;
pub(crate) mod hold;
pub(crate) mod multi;
mod open_child;
pub(crate) mod read;
pub(crate) mod remove;
pub(crate) mod set;
mod stray_paths;
pub(crate) mod x509;
