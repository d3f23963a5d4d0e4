//! The checks that need the client, the in-memory server or TLS. They are in a separate crate
//! because these dependencies take minutes to build.

pub mod client_server;
pub mod documents;
pub mod key_stores;
pub mod recipe_values;
pub mod recipes;
pub mod server;
pub mod settings;
pub mod tls_link;
