//! Settings from all their sources, through the public API.

mod beside_java;
mod environment;
mod files;
mod jaas;
mod layers;
mod mistyped_secrets;
mod properties;
mod security_settings;
#[cfg(unix)]
mod service;
mod support;
mod tls;
