//! Tests of the asynchronous client in virtual time, with a scripted server.
#![cfg(feature = "client")]

mod auto_traits;
mod background;
#[cfg(all(feature = "gzip", feature = "json"))]
mod codecs;
#[cfg(feature = "recipes")]
mod defaults;
#[cfg(feature = "recipes")]
mod ensemble;
#[cfg(feature = "discovery")]
mod every_recipe;
mod losses;
#[cfg(feature = "recipes")]
mod names;
mod network;
#[cfg(feature = "recipes")]
mod recipes;
#[cfg(feature = "recipes")]
mod refusals;
mod requests;
mod sasl;
mod sessions;
#[cfg(feature = "discovery")]
mod spawn;
mod support;
mod threads;
mod tracing;
mod watchers;
