//! Tests every recipe against failures of its client, its servers and their operators. No handle
//! may wrongly report held, leading or fresh, and no future may hang.
//!
//! [`list`] describes each recipe as one of the [`kinds`], and generates a test for it. That test
//! runs six suites: [`ends`], [`losses`], [`restores`], [`operators`], [`withheld_events`] and
//! [`faults`].
//!
//! [`each_request`] injects a fault into each request of a script. [`faults`] uses it, and so do
//! the remaining modules, which test calls that only one recipe has.

pub(crate) mod coordination;
pub(crate) mod data;
mod each_request;
mod ends;
mod faults;
mod idempotent;
mod kinds;
mod list;
mod losses;
mod operators;
mod protected;
mod queries;
mod queues;
mod restores;
mod withheld_events;

fn check(name: &str, recipe: &kinds::Recipe) {
    withheld_events::check(recipe);
    ends::check(recipe);
    losses::check(name, recipe);
    restores::check(recipe);
    operators::check(recipe);
    faults::check(name, recipe);
}

/// Prints the name of the current case if the test panics.
struct CaseLabel(String);

impl Drop for CaseLabel {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failed case: {}", self.0);
        }
    }
}
