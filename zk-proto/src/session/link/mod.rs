//! One link: from dialling a server to the loss of its connection.
//!
//! [`phase`] lists the phases of a link, and the state that each of them owns. The phases follow
//! each other in [`lifecycle`], which is where to begin reading: [`dial`] opens a link,
//! [`handshake`] and [`auth`] make it ready, and [`lifecycle`] decides what becomes of its requests
//! when it is lost. [`search`] looks for a better server meanwhile, by a [`probe`], and [`home`]
//! returns to the only server that knows a local session. [`failed_logins`] lets a session expire
//! whose client can no longer log in.
//!
//! [`timing`] and [`remainder`] compute deadlines and pauses, and know nothing of sessions.

pub(super) mod auth;
mod dial;
pub(super) mod failed_logins;
pub(super) mod handshake;
pub(super) mod home;
mod lifecycle;
pub(super) mod phase;
pub(super) mod probe;
pub(super) mod remainder;
mod search;
mod timeout_fractions;
pub(super) mod timing;
