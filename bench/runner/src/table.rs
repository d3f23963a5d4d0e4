//! Renders the results as Markdown, with a table for each workload.

use std::fmt::Write;

use crate::{
    clients::BASELINE,
    contention,
    plan::{Metric, PLANS, Plan},
    results::{Results, Spread},
};

pub(crate) const EMPTY_CELL: &str = "–";

pub(crate) fn render(results: &Results) -> String {
    let mut text = "Medians, with the least and the most in brackets.\n".to_owned();
    for missing in &results.missing {
        _ = writeln!(text, "\nNot measured: {missing}.");
    }
    for plan in PLANS.iter().filter(|plan| results.clients(plan.name).next().is_some()) {
        append_table(results, plan, &mut text);
    }
    contention::report::table(results, &mut text);
    contention::report::one_path_table(results, &mut text);
    text
}

fn append_table(results: &Results, plan: &Plan, text: &mut String) {
    let columns = columns(results, plan);
    let titles: Vec<_> = columns.iter().map(Column::title).collect();
    _ = writeln!(text, "\n### {}\n\n{}\n\n| client | {} |", plan.title, results.origin(plan.name), titles.join(" | "));
    _ = writeln!(text, "|---|{}", "---:|".repeat(titles.len()));
    for client in results.clients(plan.name) {
        _ = write!(text, "| {client} |");
        for column in &columns {
            let measured = results.spread(plan.name, client, column.metric.key);
            let cell = measured.map(|measured| column.cell(client, measured));
            _ = write!(text, " {} |", cell.as_deref().unwrap_or(EMPTY_CELL));
        }
        text.push('\n');
    }
}

/// Returns the columns for a workload's first metric, and one for each other metric with results.
fn columns(results: &Results, plan: &Plan) -> Vec<Column> {
    let (&primary, secondary) = plan.metrics.split_first().expect("a workload has a metric");
    let mut columns = vec![Column { metric: primary, format: Format::MedianAndRange }];
    if let Some(baseline) = results.spread(plan.name, BASELINE, primary.key) {
        columns.push(Column { metric: primary, format: Format::RatioToBaseline(baseline.median) });
    }
    if let Some(best) = results.best_peer(plan.name, primary.key) {
        columns.push(Column { metric: primary, format: Format::RatioToBestPeer(best) });
    }
    for &metric in secondary {
        let is_measured =
            results.clients(plan.name).any(|client| results.spread(plan.name, client, metric.key).is_some());
        if is_measured {
            columns.push(Column { metric, format: Format::Median });
        }
    }
    columns
}

struct Column {
    metric: Metric,
    format: Format,
}

enum Format {
    Median,
    MedianAndRange,
    /// Holds the divisor, which is the baseline's median. The baseline sends pre-encoded
    /// requests without a client library.
    RatioToBaseline(f64),
    /// Holds the divisor, which is the best peer's figure. A peer is another project's client.
    RatioToBestPeer(f64),
}

impl Column {
    fn title(&self) -> &'static str {
        match self.format {
            Format::Median | Format::MedianAndRange => self.metric.title,
            Format::RatioToBaseline(_) => "× baseline",
            Format::RatioToBestPeer(_) => "× best peer",
        }
    }

    fn cell(&self, client: &str, measured: Spread) -> String {
        let Spread { median, min, max } = measured;
        let decimals = self.metric.decimals;
        match self.format {
            Format::Median => format!("{median:.decimals$}"),
            Format::MedianAndRange => format!("{median:.decimals$} ({min:.decimals$}–{max:.decimals$})"),
            Format::RatioToBaseline(_) if client == BASELINE => EMPTY_CELL.to_owned(),
            Format::RatioToBaseline(reference) | Format::RatioToBestPeer(reference) => ratio(median / reference),
        }
    }
}

fn ratio(ratio: f64) -> String {
    if ratio < 10.0 { format!("{ratio:.2}") } else { format!("{ratio:.0}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::round::Samples;

    /// Returns the results of a run, given each client's processor time per operation.
    fn run(figures: &[(&str, f64)]) -> Vec<(String, Samples)> {
        let samples = |figure| Samples::from([("cpu_us_per_op".to_owned(), vec![figure])]);
        figures.iter().map(|&(client, figure)| (client.to_owned(), samples(figure))).collect()
    }

    #[test]
    fn ratios_do_not_use_figures_of_an_earlier_run() {
        let mut results = Results::default();
        results.replace("reads", run(&[(BASELINE, 1.0), ("zk-tokio-ct", 2.0), ("c", 4.0), ("java", 8.0)]));

        results.replace("reads", run(&[("zk-tokio-ct", 6.0), ("java", 24.0)]));

        let text = render(&results);
        // The only ratio is "× best peer": 6 / 24, against `java`. The earlier figures of `c` and
        // of the baseline are gone.
        assert!(text.contains("| zk-tokio-ct | 6.000 (6.000–6.000) | 0.25 |\n"), "{text}");
        assert!(!text.contains(BASELINE), "{text}");
    }

    #[test]
    fn each_table_names_the_version_that_it_measured() {
        let mut results = Results::default();
        for (workload, machine) in [("reads", "A, 0.1.7"), ("writes", "B, 0.1.12")] {
            results.machine = machine.to_owned();
            results.replace(workload, run(&[("zk-tokio-ct", 2.0)]));
        }

        let text = render(&results);

        let origins: Vec<_> = text.lines().filter(|line| line.starts_with("Measured")).collect();
        assert_eq!(origins, ["Measured on A, 0.1.7.", "Measured on B, 0.1.12."]);
    }

    #[test]
    fn the_best_rate_is_the_highest() {
        let samples =
            |client: &str, rate| (client.to_owned(), Samples::from([("single_per_s".to_owned(), vec![rate])]));
        let mut results = Results::default();

        results.replace("bundles", vec![samples("zk-tokio-ct", 20.0), samples("c", 10.0), samples("java", 40.0)]);

        let text = render(&results);
        // For a rate, the best peer is `java`, not `c`. So "× best peer" is 20 / 40.
        assert!(text.contains("| zk-tokio-ct | 20 (20–20) | 0.50 |\n"), "{text}");
    }

    #[test]
    fn a_peak_without_any_lease_has_a_rate_but_no_costs() {
        let figures = [("ops_per_s_of_400", 0.0), ("requests_of_400", f64::INFINITY), ("bytes_of_400", f64::INFINITY)];
        let samples = figures.map(|(key, figure)| (key.to_owned(), vec![figure]));
        let mut results = Results::default();

        results.replace("contention-peak-10ms", vec![("curator".to_owned(), samples.into())]);

        let text = render(&results);
        assert!(text.contains("| 10 ms | 400 | curator | 0 | – | – |\n"), "{text}");
    }

    #[test]
    fn a_workload_without_new_figures_keeps_its_table() {
        let mut results = Results::default();
        results.replace("reads", run(&[(BASELINE, 1.0), ("zk-tokio-ct", 2.0)]));
        let before = render(&results);

        // Neither a run without clients nor one without samples replaces the figures.
        results.replace("reads", run(&[]));
        results.replace("reads", vec![("java".to_owned(), Samples::new())]);
        results.replace("writes", run(&[("java", 3.0)]));

        // The table of reads is unchanged, and the new table of writes follows it.
        assert!(render(&results).starts_with(&before));
    }
}
