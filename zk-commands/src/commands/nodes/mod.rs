//! Commands for single nodes. Begin reading at [`read`], which has the simplest ones.

pub(crate) mod acl;
pub(crate) mod create;
pub(crate) mod digest;
pub(crate) mod edit;
pub(crate) mod hold;
pub(crate) mod multi;
pub(crate) mod read;
pub(crate) mod remove;
pub(crate) mod set;
pub(crate) mod x509;
