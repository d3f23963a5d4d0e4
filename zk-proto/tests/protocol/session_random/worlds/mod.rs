//! Random worlds for a session. The randomness comes from a seed, or from the bytes of a fuzzer.

mod caller;
mod ensemble;
mod ledger;
mod rng;
mod sasl;
#[path = "../../session/support/mod.rs"]
mod support;
mod world;

pub(crate) use ledger::{Ledger, Open, Read};
pub(crate) use rng::Rng;
pub(crate) use world::{ServerBehaviour, World};
