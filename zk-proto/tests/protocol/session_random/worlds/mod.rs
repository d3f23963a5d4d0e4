//! Random worlds for a session. The randomness comes from a seed, or from the bytes of a fuzzer.

mod caller;
mod ensemble;
mod ledger;
mod rng;
mod sasl;
#[path = "../../session/support/wire.rs"]
#[allow(clippy::duplicate_mod, reason = "the crates of the fuzz targets include this folder alone")]
mod wire;
mod world;

pub(crate) use ledger::{Ledger, Open, Read};
pub(crate) use rng::Rng;
pub(crate) use world::{ServerBehaviour, World};
