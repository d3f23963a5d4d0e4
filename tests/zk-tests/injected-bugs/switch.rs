//! Switches for the bugs that `.ci/tools/with-injected-bugs` injects into a copy of the client, to
//! check that tests detect them.

// This file is compiled into the client, which is `no_std`.
extern crate std;

use core::cell::Cell;
use std::sync::OnceLock;

/// Pairs of a workload and the names of the bugs that it must detect.
/// `.ci/tools/with-injected-bugs` fills in the list in its copy of this file.
pub const BUGS: &[(&str, &[&str])] = &[];

std::thread_local! {
    static SELECTED: Cell<Option<&'static str>> = const { Cell::new(None) };
    static REACHED: Cell<bool> = const { Cell::new(false) };
}

/// The bug that is selected for all threads, for tests in which several drive one client.
static SELECTED_EVERYWHERE: OnceLock<&'static str> = OnceLock::new();

fn static_name(name: &str) -> &'static str {
    let found = BUGS.iter().flat_map(|(_, names)| *names).find(|listed| **listed == name);
    found.unwrap_or_else(|| panic!("no injected bug is called {name:?}"))
}

/// Selects the bug that the client has in this thread from now on, or none.
///
/// # Panics
///
/// When there is no bug of that name.
pub fn set(name: Option<&str>) {
    SELECTED.set(name.map(static_name));
    REACHED.set(false);
}

/// Selects the bug that the client has in every thread, for as long as the process lives.
///
/// # Panics
///
/// When there is no bug of that name, or another one was selected before.
pub fn set_everywhere(name: &str) {
    let name = static_name(name);
    assert_eq!(*SELECTED_EVERYWHERE.get_or_init(|| name), name, "another injected bug is selected already");
}

/// Returns whether this thread has run the selected bug's code since the last [`set`].
pub fn was_reached() -> bool {
    REACHED.get()
}

/// Returns whether this bug is selected now. If so, records that for `was_reached`.
pub(crate) fn is_set(name: &'static str) -> bool {
    let is_set = SELECTED.get() == Some(name) || SELECTED_EVERYWHERE.get() == Some(&name);
    REACHED.set(REACHED.get() || is_set);
    is_set
}
