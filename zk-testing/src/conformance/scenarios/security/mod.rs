//! Authentication and encryption.

pub mod auth;
pub mod sasl;
pub mod tls;
