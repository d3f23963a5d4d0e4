//! Shows the results of `fleet` as a table.
//!
//! In each round, many clients of a library go through events such as a restart or an outage. Each
//! client holds a lock, makes periodic calls, and has a *view*: its cached copy of a tree.

use std::{fmt::Write, time::Duration};

use super::events::Event;
use crate::{Result, results::Spread};

/// The marker lines between which `replace_table` puts the table in `bench/README.md`.
const BEGIN: &str = "<!-- bench/run writes the table of fleet below -->\n";
const END: &str = "<!-- end of the table -->\n";

/// All measurements of one library.
pub(super) struct LibraryResults {
    pub(super) library: &'static str,
    /// For each round, the figures of each event.
    pub(super) rounds: Vec<Vec<Figures>>,
}

/// The measurements of one event in one round.
pub(super) struct Figures {
    pub(super) locks_lost: u64,
    /// How many of `locks_lost` the clients gave up because their session might have expired.
    pub(super) presumed_lost: u64,
    pub(super) failed_calls: u64,
    pub(super) slowest_call: Duration,
    /// The column "time to recover": the seconds until all views were correct.
    pub(super) views: CacheRecovery,
    pub(super) requests: u64,
    pub(super) bytes: u64,
    /// Whether the whole fleet, not only its views, was back to normal when the runner stopped
    /// waiting.
    pub(super) has_recovered: bool,
}

/// Whether and when the clients' caches caught up after an event. Greater is worse.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CacheRecovery {
    /// All caches were up to date after this time.
    UpToDateAfter(Duration),
    /// This many caches were still wrong when the runner stopped waiting.
    StillWrong(usize),
}

/// Returns the table in Markdown.
pub(super) fn table(size: usize, machine: &str, events: &[&Event], measured: &[LibraryResults]) -> String {
    let runs = match measured.first().map_or(0, |results| results.rounds.len()) {
        1 => "One run".to_owned(),
        count => format!("Medians (and ranges) of {count} runs"),
    };
    let mut text = format!(
        "{runs} with {size} clients, on\n{machine}:\n\n\
         | event | client | locks lost | failed calls | slowest call (s) | time to recover (s) | requests (thousands) | traffic (MB) |\n\
         |---|---|---:|---:|---:|---:|---:|---:|\n"
    );
    for (index, event) in events.iter().enumerate() {
        for (position, LibraryResults { library, rounds }) in measured.iter().enumerate() {
            let rounds: Vec<&Figures> = rounds.iter().map(|round| &round[index]).collect();
            let title = if position == 0 { event.title } else { "" };
            _ = writeln!(text, "{}", row(title, library, &rounds));
        }
    }
    text
}

/// Returns a note for each row of the table with presumed lock losses.
pub(super) fn notes(events: &[&Event], measured: &[LibraryResults]) -> String {
    let mut notes = String::new();
    for (index, event) in events.iter().enumerate() {
        for LibraryResults { library, rounds } in measured {
            if rounds.iter().any(|round| round[index].presumed_lost > 0) {
                let locks = count_cell(rounds.iter().map(|round| round[index].presumed_lost));
                _ = writeln!(
                    notes,
                    "\n{library} gave up {locks} locks ({}): the session could have expired.",
                    event.title
                );
            }
        }
    }
    notes
}

/// Returns the row of one event and library.
pub(super) fn row(title: &str, library: &str, rounds: &[&Figures]) -> String {
    let client = match rounds.iter().filter(|round| !round.has_recovered).count() {
        0 => library.to_owned(),
        failed => format!("{library} (not recovered in {failed} of {})", rounds.len()),
    };
    let cells = [
        count_cell(rounds.iter().map(|round| round.locks_lost)),
        count_cell(rounds.iter().map(|round| round.failed_calls)),
        decimal_cell(rounds.iter().map(|round| round.slowest_call.as_secs_f64())),
        views_cell(rounds),
        decimal_cell(rounds.iter().map(|round| round.requests as f64 / 1e3)),
        decimal_cell(rounds.iter().map(|round| round.bytes as f64 / 1e6)),
    ];
    format!("| {title} | {client} | {} |", cells.join(" | "))
}

/// Shows the worst round if any views stayed wrong, because a median would hide that.
fn views_cell(rounds: &[&Figures]) -> String {
    let mut seconds = Vec::new();
    let mut wrong_counts = Vec::new();
    for round in rounds {
        match round.views {
            CacheRecovery::UpToDateAfter(time) => seconds.push(time.as_secs_f64()),
            CacheRecovery::StillWrong(count) => wrong_counts.push(count),
        }
    }
    match wrong_counts.iter().max() {
        Some(count) => format!("{count} still wrong"),
        None => decimal_cell(seconds.into_iter()),
    }
}

fn count_cell(counts: impl Iterator<Item = u64>) -> String {
    let spread = Spread::of(counts.map(|count| count as f64)).expect("there is at least one round");
    median_and_range(spread, |count| count.to_string())
}

/// Shows one decimal, or none from 100 up, to keep the table narrow.
fn decimal_cell(values: impl Iterator<Item = f64>) -> String {
    let spread = Spread::of(values).expect("there is at least one round");
    let decimals = if spread.median < 100.0 { 1 } else { 0 };
    median_and_range(spread, |value| format!("{value:.decimals$}"))
}

/// Omits the range if its ends are equal after formatting.
fn median_and_range(spread: Spread, format: impl Fn(f64) -> String) -> String {
    let [median, min, max] = [spread.median, spread.min, spread.max].map(format);
    if min == max { median } else { format!("{median} ({min}–{max})") }
}

/// Returns `page` with `table` between the marker lines.
pub(super) fn replace_table(page: &str, table: &str) -> Result<String> {
    let missing = |line: &str| format!("bench/README.md lacks the line {}", line.trim());
    let (before, rest) = page.split_once(BEGIN).ok_or_else(|| missing(BEGIN))?;
    let (_, after) = rest.split_once(END).ok_or_else(|| missing(END))?;
    Ok(format!("{before}{BEGIN}\n{table}\n{END}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::events::EVENTS;

    #[test]
    fn a_new_table_replaces_the_last_one_and_nothing_else() -> Result<()> {
        let page = include_str!("../../../README.md");

        let first = replace_table(page, "| first run |\n")?;
        let second = replace_table(&first, "| second run |\n")?;

        assert_eq!(second.matches("| second run |").count(), 1);
        assert!(!second.contains("| first run |"));
        assert_eq!(second.split(BEGIN).next(), page.split(BEGIN).next());
        assert_eq!(second.rsplit(END).next(), page.rsplit(END).next());
        Ok(())
    }

    /// Returns a round without failures, in which the views took `seconds` to become correct.
    fn recovered_after(seconds: u64) -> Figures {
        Figures {
            locks_lost: 0,
            presumed_lost: 0,
            failed_calls: 0,
            slowest_call: Duration::from_millis(1500),
            views: CacheRecovery::UpToDateAfter(Duration::from_secs(seconds)),
            requests: 7000,
            bytes: 2_500_000,
            has_recovered: true,
        }
    }

    #[test]
    fn each_column_has_its_own_median_and_range() {
        let first = Figures { failed_calls: 2, requests: 205_200, ..recovered_after(9) };
        let second = Figures { requests: 201_000, bytes: 2_510_000, ..recovered_after(3) };
        let third = Figures { requests: 230_900, ..recovered_after(4) };

        assert_eq!(
            row("outage", "zk", &[&first, &second, &third]),
            "| outage | zk | 0 | 0 (0–2) | 1.5 | 4.0 (3.0–9.0) | 205 (201–231) | 2.5 |"
        );
    }

    #[test]
    fn the_median_does_not_hide_a_failed_round() {
        let good = recovered_after(1);
        let failed = Figures { views: CacheRecovery::StillWrong(2), has_recovered: false, ..good };

        assert_eq!(
            row("outage", "zk", &[&good, &failed, &good]),
            "| outage | zk (not recovered in 1 of 3) | 0 | 0 | 1.5 | 2 still wrong | 7.0 | 2.5 |"
        );
    }

    #[test]
    fn the_table_groups_rounds_by_event_and_library() {
        let round = |restart, leader| vec![recovered_after(restart), recovered_after(leader)];
        let measured = [
            LibraryResults { library: "zk", rounds: vec![round(1, 10), round(2, 20)] },
            LibraryResults { library: "curator", rounds: vec![round(3, 30), round(4, 40)] },
        ];

        let text = table(100, "a laptop", &[&EVENTS[0], &EVENTS[1]], &measured);

        let rows = "| rolling restart | zk | 0 | 0 | 1.5 | 1.5 (1.0–2.0) | 7.0 | 2.5 |\n\
                    |  | curator | 0 | 0 | 1.5 | 3.5 (3.0–4.0) | 7.0 | 2.5 |\n\
                    | leader killed | zk | 0 | 0 | 1.5 | 15.0 (10.0–20.0) | 7.0 | 2.5 |\n\
                    |  | curator | 0 | 0 | 1.5 | 35.0 (30.0–40.0) | 7.0 | 2.5 |\n";
        assert!(text.starts_with("Medians (and ranges) of 2 runs with 100 clients"), "{text}");
        assert!(text.ends_with(rows), "{text}");
    }

    #[test]
    fn wrong_views_are_worse_than_any_delay() {
        assert!(CacheRecovery::StillWrong(2) > CacheRecovery::UpToDateAfter(Duration::MAX));
    }

    #[test]
    fn the_table_names_wrong_views_and_the_notes_name_presumed_losses() {
        let figures = Figures {
            locks_lost: 5,
            presumed_lost: 4,
            failed_calls: 3,
            views: CacheRecovery::StillWrong(2),
            has_recovered: false,
            ..recovered_after(0)
        };
        let measured = [LibraryResults { library: "zk", rounds: vec![vec![figures]] }];

        let text = table(100, "a laptop", &[&EVENTS[0]], &measured);
        let notes = notes(&[&EVENTS[0]], &measured);

        let end = "| rolling restart | zk (not recovered in 1 of 1) | 5 | 3 | 1.5 | 2 still wrong | 7.0 | 2.5 |\n";
        assert!(text.starts_with("One run with 100 clients"), "{text}");
        assert!(text.ends_with(end), "{text}");
        assert_eq!(notes, "\nzk gave up 4 locks (rolling restart): the session could have expired.\n");
    }
}
