//! How sessions begin, survive and end.

pub mod dropping;
pub mod expiry;
pub mod handover;
pub mod hooks;
pub mod lifecycle;
pub mod paused;
