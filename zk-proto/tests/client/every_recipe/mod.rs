//! Tests every recipe against failures of its client, its servers and their operators. No handle
//! may wrongly report held, leading or fresh, and no future may hang.
//!
//! [`list`] describes each recipe as one of the [`kinds`]. It generates a test, such as
//! `list::lock::losses`, for each of these suites that applies to the recipe: [`validity`],
//! [`ends`] (of the client), [`losses`] (of guards), [`restores`] (from backups), [`operators`],
//! [`withheld_events`], [`faults`], [`permissions`], [`abandoned_calls`], [`unpolled_calls`],
//! [`full_send_queue`] and [`catching_up`] (of views).
//!
//! [`options`] lists the setters of each recipe. It generates tests for the suite [`setters`], and
//! for the part of [`permissions`] that needs the recipe's `acl` setter.
//!
//! [`across_families`] has the hand-written tests that belong to no single family of recipes.

mod abandoned_calls;
mod across_families;
mod assertions;
mod catching_up;
mod constructors;
mod ends;
mod faults;
mod full_send_queue;
mod kinds;
mod list;
mod losses;
mod operators;
mod options;
mod permissions;
mod queries;
mod restores;
mod setters;
mod single_calls;
mod unpolled_calls;
mod validity;
mod view_macros;
mod withheld_events;

use crate::support::print_on_panic::PrintOnPanic;
