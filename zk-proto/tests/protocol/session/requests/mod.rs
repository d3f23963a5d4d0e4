//! Requests: their order, queueing, replies and failures.
//!
//! Begin with `order` and `replies`. `capabilities` is about servers that do not support every
//! operation.

mod backlog;
mod bundles;
mod capabilities;
mod order;
mod oversize;
mod replies;
mod resend;
mod time_limits;
mod window;
