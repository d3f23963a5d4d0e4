//! Every recipe against every way in which its client, its servers and their operators can let it
//! down: nothing says held, leading or fresh when it is not, and no future waits for ever.
//!
//! [`list`] has an entry for each recipe, which describes it as one of the [`kinds`]. An entry gets
//! a test from each of the four tables: [`ends`], [`restores`], [`operators`] and [`refusals`].
//! A fifth checks the [`places`] at which it writes.

mod ends;
mod kinds;
mod list;
mod operators;
mod places;
mod refusals;
mod restores;

/// Names the cell of a table in which a test has failed.
struct Cell(String);

impl Drop for Cell {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("cell: {}", self.0);
        }
    }
}
