//! One link: from dialling a server to the loss of its connection.
//!
//! The session dials the servers in [rounds](crate::Backoff). A server that did not answer the last
//! connection attempt is *silent*.
//!
//! * [`phase`] lists the phases of a link, and the state that each owns. Begin reading there.
//! * [`dial`] opens a link, with time limits from [`time_left`] and `timeout_fractions`.
//! * [`handshake`] and [`auth`] put it into service, unless [`standalone`] refuses its server.
//! * [`disconnect`] handles its loss, and [`end`] the end of the session.
//! * [`probe`] asks servers about their state, for example to find a better one.

pub(super) mod auth;
mod dial;
mod disconnect;
mod end;
pub(super) mod handshake;
pub(crate) mod phase;
pub(super) mod probe;
pub(super) mod standalone;
pub(super) mod time_left;
mod timeout_fractions;
