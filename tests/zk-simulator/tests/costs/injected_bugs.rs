//! Checks that the cost tables catch each injected bug of
//! `tests/zk-tests/injected-bugs/costs.diff`: with the bug enabled, some row must exceed its stored
//! costs.

use zk_proto::injected_bugs::{self, BUGS};

use crate::{
    conditions::Condition,
    programs::Program,
    run::{Fallible, measure},
    table::{FAULTS, FLEET, Key, Layout, Table},
};

/// Returns a message for each injected bug that causes no regression against the stored table. The
/// fleet table must catch those whose name begins with `fleet`.
pub(crate) fn missed() -> Fallible<Vec<String>> {
    let (_, bugs) = BUGS.iter().find(|(file, _)| *file == "costs").expect("costs.diff has bugs");
    let mut missed = Vec::new();
    for bug in *bugs {
        let layout = if bug.starts_with("fleet") { &FLEET } else { &FAULTS };
        match regression_caused_by(bug, layout, &Table::read(layout)?) {
            Some(regression) => println!("{bug:?}: {regression}"),
            None => missed.push(format!("{bug:?}: NOT CAUGHT")),
        }
    }
    Ok(missed)
}

fn regression_caused_by(bug: &'static str, layout: &'static Layout, stored: &Table) -> Option<String> {
    for &program in layout.programs {
        for &condition in layout.conditions {
            injected_bugs::set(Some(bug));
            let Some(regression) = first_regression(layout, program, condition, stored) else { continue };
            // A row that also fails without the bug proves nothing.
            injected_bugs::set(None);
            if first_regression(layout, program, condition, stored).is_none() {
                return Some(regression);
            }
        }
    }
    None
}

/// Measures one row, and describes the first cost that exceeds the stored one by too much.
fn first_regression(layout: &'static Layout, program: Program, condition: Condition, stored: &Table) -> Option<String> {
    let mut table = Table::new(layout);
    table.insert(Key { program: program.name.into(), condition }, &measure(program, condition, 1.0).costs);
    table.regressions(stored).into_iter().next()
}
