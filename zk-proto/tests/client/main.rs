//! Tests of the asynchronous client and its recipes in virtual time.
//!
//! A test uses one of three servers: in [`support`] it writes each reply itself, a [`scene`] has
//! the server in memory, and the [`network`] has names and addresses that fail in many ways.

mod auto_traits;
mod background;
mod callers_code;
mod codecs;
mod created_nodes;
mod every_recipe;
mod network;
mod recipes;
mod refusals;
mod request_timeout;
mod requests;
mod sasl;
mod scene;
mod sessions;
mod support;
#[cfg(feature = "tracing")]
mod tracing;
mod watchers;
