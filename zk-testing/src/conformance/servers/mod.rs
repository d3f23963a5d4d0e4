//! Servers that a scenario starts for itself, and the four-letter words that inspect a server.
//! Begin reading at [`own_server`].

pub(super) mod own_server;
pub(super) mod secure;
pub(super) mod words;
