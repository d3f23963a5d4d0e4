//! Tests every recipe against failures of its client, its servers and their operators. No handle
//! may wrongly report held, leading or fresh, and no future may hang.
//!
//! [`list`] describes each recipe as one of the [`kinds`], and generates a test for it. That test
//! runs these suites: [`validity`], [`ends`] (of the client), [`losses`] (of guards), [`restores`]
//! (from backups), [`operators`], [`withheld_events`], [`faults`], [`permissions`],
//! [`abandoned_calls`], [`unpolled_calls`], [`full_send_queue`] and [`catching_up`] (of views).
//!
//! [`options`] lists the setters of each recipe, and generates a second test for it. That test runs
//! the suite [`setters`], and the part of [`permissions`] that needs the recipe's `acl` setter.
//!
//! [`fault_injection`] injects a fault into each request of a script. [`faults`] uses it, and so do
//! the remaining tests, which cover calls that only one recipe has.

mod abandoned_calls;
mod assertions;
mod catching_up;
mod constructors;
pub(crate) mod coordination;
pub(crate) mod data;
mod debug_output;
mod ends;
mod fault_injection;
mod faults;
mod full_send_queue;
mod idempotent;
mod kinds;
mod list;
mod losses;
mod operators;
mod options;
mod permissions;
mod protected;
mod queries;
mod queues;
mod restores;
mod setters;
mod single_calls;
mod unpolled_calls;
mod validity;
mod view_macros;
mod withheld_events;

fn check(name: &str, recipe: &kinds::Recipe) {
    permissions::check(name, recipe);
    abandoned_calls::check(name, recipe);
    unpolled_calls::check(name, recipe);
    full_send_queue::check(recipe);
    catching_up::check(recipe);
    withheld_events::check(recipe);
    validity::check(recipe);
    ends::check(recipe);
    losses::check(name, recipe);
    restores::check(recipe);
    operators::check(recipe);
    faults::check(name, recipe);
}

fn check_options(recipe: &options::Configurable) {
    permissions::check_with_options(recipe);
    setters::check(recipe);
}

/// Prints the name of the current case if the test panics.
struct PrintOnPanic(String);

impl Drop for PrintOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failed case: {}", self.0);
        }
    }
}
