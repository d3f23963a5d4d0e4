//! Commands that wait for other clients: for a lock, a leadership or a change. Begin reading at
//! [`wait`].

pub(crate) mod elect;
pub(crate) mod lock;
pub(crate) mod wait;
pub(crate) mod watch;
mod withheld_events;
