//! Model-based testing of a session, shared by the tests and the fuzz targets.
//!
//! A [`RandomRun`] makes random calls on a session that is connected to a model of an ensemble. The
//! [`Ledger`] checks each event. The random choices come from a seed, or from a fuzzer's input.

mod caller;
mod ensemble;
mod ledger;
mod network;
mod rng;
mod run;
mod sasl;
mod waiting;
pub(crate) mod wire;

pub(crate) use ledger::{Ledger, PendingRequest, Read};
pub(crate) use rng::Rng;
pub(crate) use run::{RandomRun, ServerBehaviour};
