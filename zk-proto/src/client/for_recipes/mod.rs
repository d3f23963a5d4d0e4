//! What the client does for recipes. Without the feature `recipes`, `without_recipes.rs` replaces
//! this module. That file lists everything that the rest of the client calls here.
//!
//! | module | need |
//! |---|---|
//! | [`validity`] | whether a guard is valid, and the priority of its reads |
//! | [`steps`] | whether the work of a guard is running, so that closing must wait |
//! | [`waiters`] | whether the program hangs, so that its contenders must leave |
//! | [`receipts`] | transactions that prove that they were applied |
//! | [`late_writes`] | whether a lost write can still be applied |
//! | [`node_ledger`] | which ephemeral nodes are in use, and which are orphans |
//! | [`recheck_timers`], [`refusals`], [`window_share`], [`write_limits`] | limits that all recipes of a client share |
//! | [`counts`], [`warnings`] | what recipes report in metrics and logs |
//! | [`handle`], [`end_hook`], [`shared_values`] | the client's settings and lifetime |
//! | [`recipe_state`] | the state of these modules |
//!
//! `calls::for_recipes` has the options of a single call. A few methods of `Watcher` and `States`
//! stay beside the private fields that they use.

mod closures;
mod counts;
mod created_paths;
mod end_hook;
mod handle;
mod late_writes;
mod node_ledger;
mod origin;
mod proof;
mod receipts;
mod recheck_timers;
mod recipe_state;
mod refusals;
mod shared_values;
mod steps;
mod validity;
mod waiters;
mod warnings;
mod window_share;
mod write_limits;

pub(crate) use closures::{RunningClosure, TurnSpawner};
pub(crate) use counts::UnsentWrite;
pub(crate) use end_hook::EndHook;
pub(crate) use node_ledger::{NodeLedger, NodeReservation, Ownership, Place, SearchScope};
pub(crate) use origin::Origin;
pub(crate) use proof::ProofUser;
pub(super) use recipe_state::RecipeState;
pub(crate) use refusals::UndeletedNode;
pub(crate) use validity::Validity;
pub(crate) use waiters::{Probe, UnansweredProbes, Waiter};
pub(crate) use warnings::{Skip, SkipRate};
pub(crate) use window_share::WindowShare;
