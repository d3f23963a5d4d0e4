//! The table of faults and named causes.

use std::collections::BTreeMap;

use super::{clients::NamedCause, faults::Fault};

/// The causes that clients named for each fault, or pair of faults.
pub(crate) struct Table(Vec<(Vec<Fault>, Row)>);

#[derive(Default)]
struct Row {
    named: BTreeMap<String, u32>,
    all: u32,
    right: u32,
    wrong_with_certainty: u32,
}

impl Table {
    /// Makes a table with an empty row for each of these cases.
    pub(crate) fn new(cases: &[Vec<Fault>]) -> Self {
        Self(cases.iter().map(|faults| (faults.clone(), Row::default())).collect())
    }

    pub(crate) fn add(&mut self, faults: &[Fault], named_causes: &[NamedCause]) {
        let row = self.0.iter_mut().find(|(known, _)| known == faults);
        let (_, row) = row.expect("the table has a row for each case");
        for NamedCause { cause, is_certain } in named_causes {
            let is_right = faults.iter().any(|fault| fault.causes().contains(&&**cause));
            let certainty = if *is_certain { "" } else { "probably " };
            *row.named.entry(format!("{certainty}{cause}")).or_default() += 1;
            row.all += 1;
            row.right += u32::from(is_right);
            row.wrong_with_certainty += u32::from(!is_right && *is_certain);
        }
    }

    /// Prints the table. Returns whether enough of the named causes are right.
    pub(crate) fn print(&self) -> bool {
        println!("| what was done | losses | rightly named | as |\n|---|---|---|---|");
        let (mut all, mut right, mut wrong_with_certainty) = (0, 0, 0);
        let mut is_complete = true;
        for (faults, row) in &self.0 {
            let fault: Vec<_> = faults.iter().map(|fault| fault.about()).collect();
            let named: Vec<_> = row.named.iter().map(|(cause, count)| format!("{cause} {count}")).collect();
            println!("| {} | {} | {} | {} |", fault.join("; "), row.all, row.right, named.join(", "));
            all += row.all;
            right += row.right;
            wrong_with_certainty += row.wrong_with_certainty;
            is_complete &= row.all > 0;
        }
        println!("\n{right} of {all} named a cause that was there, {wrong_with_certainty} a wrong one with certainty");
        is_complete && right * 100 >= all * 95 && wrong_with_certainty == 0
    }
}
