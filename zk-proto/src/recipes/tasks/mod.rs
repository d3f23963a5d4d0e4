//! Futures and background tasks, and how they share state within one client.
//!
//! | subject | modules |
//! |---|---|
//! | running futures | [`futures`], [`background_poll`] |
//! | a task's status, and waits for it | [`observable`], [`wakers`] |
//! | calls for the same path | [`registry`], [`turns`] |
//!
//! # Large futures
//!
//! Return a [`BoxFuture`](futures::BoxFuture) from the function that a recipe's public calls share.
//! Its body is then compiled only once.
//!
//! # Background tasks
//!
//! Start a task with [`client.spawn`](crate::client::Client::spawn), and give it the
//! [`Publisher`](observable::Publisher) of the status that its handles wait on. The task must end
//! when the last handle is dropped, or when
//! [`wait_for_close`](super::requests::session::wait_for_close) returns. After a server error, it
//! waits for a [`Backoff`](super::requests::backoff::Backoff).

pub(super) mod background_poll;
pub(super) mod futures;
pub(super) mod observable;
pub(super) mod registry;
pub(super) mod turns;
pub(super) mod wakers;
