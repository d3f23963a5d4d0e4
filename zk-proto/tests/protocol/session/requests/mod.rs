//! Requests: their encoding, queueing, replies and failures.
//!
//! Begin with `encoding` and `replies`. `capabilities` is about servers that do not support every
//! operation.

mod backlog;
mod bundles;
mod capabilities;
mod encoding;
mod oversize;
mod replies;
mod resend;
mod time_limits;
mod window;
