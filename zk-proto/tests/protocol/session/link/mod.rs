//! The connection of a session: which server is dialled, the handshake, authentication, and how a
//! dead connection is noticed.
//!
//! Begin with `handshake`, and read `hosts` next.

mod credentials;
mod failed_logins;
mod handshake;
mod heartbeat;
mod hosts;
mod ids;
mod local_sessions;
mod outages;
mod preferred;
mod read_only;
mod rejected;
mod sasl;
