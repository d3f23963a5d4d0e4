//! The Java client's files. [`properties`] and [`jaas`] know their syntax, [`client_config`] and
//! [`login`] their meaning.

pub(crate) mod client_config;
mod jaas;
mod joined;
mod keys;
pub(crate) mod login;
mod properties;
mod security_keys;
