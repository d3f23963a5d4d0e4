//! How clients reach a server, and what they do when the connection fails.

pub mod addresses;
pub mod large_replies;
pub mod names;
pub mod protocol_violations;
pub mod reconnect;
pub mod silence;
