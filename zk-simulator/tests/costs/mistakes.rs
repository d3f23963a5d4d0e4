//! Checks that the cost table catches each injected bug ("mistake") of
//! `zk-tests/mistakes/costs.diff`: with the bug enabled, some row must exceed its stored costs.

use zk_proto::mistakes::{MISTAKES, set};

use crate::{
    conditions::{CONDITIONS, Condition},
    programs::{PROGRAMS, Program},
    run::measure,
    table::{Key, Table},
};

/// Returns a message for each injected bug that causes no regression against the stored table.
pub(crate) fn missed(stored: &Table) -> Vec<String> {
    // Enables `mistake` (`None` disables all), measures one row at the normal scale of 1.0, and
    // describes its first regression, if any.
    let regression = |program: Program, condition: Condition, mistake| {
        set(mistake);
        let row = (Key { program: program.name.into(), condition }, measure(program, condition, 1.0).costs);
        Table { rows: [row].into() }.regressions(stored).into_iter().next()
    };
    let (_, mistakes) = MISTAKES.iter().find(|(file, _)| *file == "costs").expect("costs.diff has bugs");
    let mut missed = Vec::new();
    for mistake in *mistakes {
        let mut pairs = PROGRAMS.iter().flat_map(|program| CONDITIONS.map(|condition| (*program, condition)));
        // A row that also fails without the bug proves nothing.
        let found = pairs.find_map(|(program, condition)| {
            regression(program, condition, Some(mistake)).filter(|_| regression(program, condition, None).is_none())
        });
        match found {
            Some(found) => println!("{mistake:?}: {found}"),
            None => missed.push(format!("{mistake:?}: NOT CAUGHT")),
        }
    }
    missed
}
