//! Every recipe against every way in which its client, its servers and their operators can let it
//! down: nothing says held, leading or fresh when it is not, and no future waits for ever.
//!
//! [`list`] has an entry for each recipe, which describes it as one of the [`kinds`]. The test of
//! an entry runs six tables: [`ends`], [`losses`], [`restores`], [`operators`], [`unseen`] and
//! [`faults`].
//!
//! [`each_request`] is the engine of the last one. [`coordination`], [`data`] and [`queues`] have
//! scripts for it with the calls that only one recipe has.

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
mod questions;
mod queues;
mod restores;
mod unseen;

fn check(name: &str, recipe: &kinds::Recipe) {
    unseen::check(recipe);
    ends::check(recipe);
    losses::check(name, recipe);
    restores::check(recipe);
    operators::check(recipe);
    faults::check(name, recipe);
}

/// Names the cell of a table in which a test has failed.
struct Cell(String);

impl Drop for Cell {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("cell: {}", self.0);
        }
    }
}
