//! Faults that scenarios inject: into the adapter's IO, into a connection, or into the frames of a
//! server. Begin reading at [`mod@line`], which most of them use.

pub(super) mod faulty_io;
pub(super) mod hostile;
pub(super) mod line;
pub(super) mod lost_replies;
pub(super) mod tampering_proxy;
