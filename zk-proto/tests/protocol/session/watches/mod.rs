//! Watches: which of them get an event, and what a lost connection means for them.
//!
//! Begin with `events`, and read `replay` next.

pub(crate) mod events;
mod mixed;
mod queued;
mod removal;
mod replay;
