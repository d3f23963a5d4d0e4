//! Renders the results as Markdown, with a table for each workload.

use std::fmt::Write;

use crate::{
    clients::BASELINE,
    contention,
    plan::{PLANS, Plan},
    results::Results,
};

/// Returns all results in Markdown.
pub(crate) fn render(results: &Results) -> String {
    let mut text = format!("Measured on {}. Medians, with the least and the most in brackets.\n", results.machine);
    for missing in &results.missing {
        _ = writeln!(text, "\nNot measured: {missing}.");
    }
    for plan in PLANS.iter().filter(|plan| results.clients(plan.name).next().is_some()) {
        append_table(results, plan, &mut text);
    }
    contention::report::table(results, &mut text);
    text
}

/// Appends a workload's table. Its first metric also gets a range, and ratios to the baseline and
/// to the best client of another project, if those were measured.
fn append_table(results: &Results, plan: &Plan, text: &mut String) {
    let (primary, secondary) = plan.metrics.split_first().expect("a workload has a metric");
    // A spread is the median, the minimum and the maximum of a metric's samples.
    let spread = |client, key| results.spread(plan.name, client, key);
    let is_measured = |key| results.clients(plan.name).any(|client| spread(client, key).is_some());
    let secondary: Vec<_> = secondary.iter().filter(|metric| is_measured(metric.key)).collect();
    // The baseline sends pre-encoded requests without a client library.
    let baseline = spread(BASELINE, primary.key).map(|spread| spread.median);
    let best = results.best_peer(plan.name, primary.key);

    let mut titles = vec![primary.title];
    if baseline.is_some() {
        titles.push("× baseline");
    }
    if best.is_some() {
        titles.push("× best peer");
    }
    titles.extend(secondary.iter().map(|metric| metric.title));
    _ = writeln!(text, "\n### {}\n\n| client | {} |", plan.title, titles.join(" | "));
    _ = writeln!(text, "|---|{}", "---:|".repeat(titles.len()));
    for client in results.clients(plan.name) {
        let measured = spread(client, primary.key);
        let decimals = primary.decimals;
        // A cell that is `None` is shown as a dash.
        let mut cells = vec![measured.map(|measured| {
            format!("{:.decimals$} ({:.decimals$}–{:.decimals$})", measured.median, measured.min, measured.max)
        })];
        if let Some(baseline) = baseline {
            let cell = measured.map(|measured| ratio(measured.median / baseline));
            cells.push(if client == BASELINE { None } else { cell });
        }
        if let Some(best) = best {
            cells.push(measured.map(|measured| ratio(measured.median / best)));
        }
        for metric in &secondary {
            cells.push(spread(client, metric.key).map(|spread| format!("{:.*}", metric.decimals, spread.median)));
        }
        let cells: Vec<_> = cells.iter().map(|cell| cell.as_deref().unwrap_or("–")).collect();
        _ = writeln!(text, "| {client} | {} |", cells.join(" | "));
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
        assert!(text.contains("| zk-tokio-ct | 6.000 (6.000–6.000) | 0.25 |\n"), "{text}");
        assert!(!text.contains(BASELINE), "{text}");
    }

    #[test]
    fn the_best_rate_is_the_highest() {
        let samples =
            |client: &str, rate| (client.to_owned(), Samples::from([("single_per_s".to_owned(), vec![rate])]));
        let mut results = Results::default();

        results.replace("bundles", vec![samples("zk-tokio-ct", 20.0), samples("c", 10.0), samples("java", 40.0)]);

        let text = render(&results);
        assert!(text.contains("| zk-tokio-ct | 20 (20–20) | 0.50 |\n"), "{text}");
    }

    #[test]
    fn a_workload_without_new_figures_keeps_its_table() {
        let mut results = Results::default();
        results.replace("reads", run(&[(BASELINE, 1.0), ("zk-tokio-ct", 2.0)]));
        let before = render(&results);

        results.replace("reads", run(&[]));
        results.replace("reads", vec![("java".to_owned(), Samples::new())]);
        results.replace("writes", run(&[("java", 3.0)]));

        assert!(render(&results).starts_with(&before));
    }
}
