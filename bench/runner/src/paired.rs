//! Compares clients with a *reference* client, round by round (`--against`).
//!
//! A real server's speed drifts by more than good clients differ. Runs of the same round share most
//! of that drift, so their ratio cancels it.

use std::fmt::Write;

use crate::{
    Result,
    plan::{PLANS, Plan},
    results::{Results, Spread, is_ours, is_rate},
    round::{Figures, Samples, record},
    table::EMPTY_CELL,
};

/// This round does not count. It lets the server's JIT compiler see each client's requests.
const WARM_UP_ROUND: usize = 0;

/// Metrics that only prove that a run was complete.
const COUNTS: [&str; 2] = ["nodes", "events"];

/// Returns the samples of each client, where equal positions are from the same round. `run` takes a
/// client's index and the round.
pub(crate) fn run_rounds(
    clients: usize,
    rounds: usize,
    mut run: impl FnMut(usize, usize) -> Result<Figures>,
) -> Result<Vec<Samples>> {
    let mut samples = vec![Samples::new(); clients];
    let mut order: Vec<usize> = (0..clients).collect();
    for round in WARM_UP_ROUND..=rounds {
        let figures = order.iter().map(|&index| run(index, round)).collect::<Result<Vec<_>>>()?;
        if round != WARM_UP_ROUND && !figures.iter().any(Figures::is_empty) {
            for (&index, figures) in order.iter().zip(figures) {
                record(&mut samples[index], figures);
            }
        }
        // With a rotation of three clients, one would precede another in two rounds out of three.
        order.reverse();
    }
    Ok(samples)
}

/// Renders the ratios as Markdown, with a table for each workload.
pub(crate) fn render(results: &Results, reference: &str) -> String {
    let mut text = format!(
        "Each round's figure is divided by that of `{reference}`. Medians of these ratios, with the \
         quartiles in brackets. Quartiles that include 1 are a tie.\n\n\
         With several peers, a row \"÷ best peer\" divides by the peer that does best in each column.\n"
    );
    for missing in &results.missing {
        _ = writeln!(text, "\nNot measured: {missing}.");
    }
    for plan in PLANS.iter().filter(|plan| results.clients(plan.name).next().is_some()) {
        append_table(results, plan, reference, &mut text);
    }
    text
}

fn append_table(results: &Results, plan: &Plan, reference: &str, text: &mut String) {
    let metrics: Vec<_> = plan.metrics.iter().filter(|metric| !COUNTS.contains(&metric.key)).collect();
    let titles: Vec<_> = metrics.iter().map(|metric| format!("× {}", metric.title)).collect();
    _ = writeln!(
        text,
        "\n### {}\n\n{}\n\n| client | rounds | {} |",
        plan.title,
        results.origin(plan.name),
        titles.join(" | ")
    );
    _ = writeln!(text, "|---|---:|{}", "---:|".repeat(titles.len()));
    for client in results.clients(plan.name).filter(|client| *client != reference) {
        let ratios: Vec<_> =
            metrics.iter().map(|metric| results.ratios(plan.name, client, reference, metric.key)).collect();
        let rounds = ratios[0].len();
        let cells: Vec<_> = ratios.into_iter().map(cell).collect();
        _ = writeln!(text, "| {client} | {rounds} | {} |", cells.join(" | "));
    }
    if results.peers(plan.name).count() < 2 {
        return;
    }
    for client in results.clients(plan.name).filter(|client| is_ours(client)) {
        let cells: Vec<_> = metrics.iter().map(|metric| best_peer_cell(results, plan, client, metric.key)).collect();
        _ = writeln!(text, "| {client} ÷ best peer | | {} |", cells.join(" | "));
    }
}

/// Returns the ratio to the peer against which `client` has the worst median, and that peer's name.
fn best_peer_cell(results: &Results, plan: &Plan, client: &str, metric: &str) -> String {
    let comparisons = results.peers(plan.name).filter_map(|peer| {
        let ratios = results.ratios(plan.name, client, peer, metric);
        let median = Spread::of(ratios.iter().copied())?.median;
        let disadvantage = if is_rate(metric) { median.recip() } else { median };
        Some((disadvantage, peer, ratios))
    });
    match comparisons.max_by(|(a, ..), (b, ..)| a.total_cmp(b)) {
        Some((_, peer, ratios)) => format!("{}: {peer}", cell(ratios)),
        None => EMPTY_CELL.to_owned(),
    }
}

fn cell(mut ratios: Vec<f64>) -> String {
    if ratios.is_empty() {
        return EMPTY_CELL.to_owned();
    }
    ratios.sort_by(f64::total_cmp);
    // Rounds first, so that the verdict agrees with the printed quartiles.
    let [lower, median, upper] = [0.25, 0.5, 0.75].map(|share| (quantile(&ratios, share) * 100.0).round() / 100.0);
    let verdict = if (lower..=upper).contains(&1.0) { ", tie" } else { "" };
    format!("{median:.2} ({lower:.2}–{upper:.2}){verdict}")
}

/// Interpolates linearly between the two nearest values.
fn quantile(sorted: &[f64], share: f64) -> f64 {
    let position = (sorted.len() - 1) as f64 * share;
    let below = sorted[position.floor() as usize];
    let above = sorted[position.ceil() as usize];
    below + (above - below) * position.fract()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_as_figure(round: usize) -> Figures {
        vec![("round".to_owned(), round as f64)]
    }

    #[test]
    fn the_order_alternates_after_a_round_that_does_not_count() {
        let mut order = Vec::new();

        let samples = run_rounds(3, 2, |index, round| {
            order.push(index);
            Ok(vec![("run".to_owned(), (10 * round + index) as f64)])
        });

        assert_eq!(order, [0, 1, 2, 2, 1, 0, 0, 1, 2]);
        let runs: Vec<_> = samples.unwrap().iter().map(|samples| samples["run"].clone()).collect();
        assert_eq!(runs, [[10.0, 20.0], [11.0, 21.0], [12.0, 22.0]]);
    }

    #[test]
    fn a_failed_run_discards_its_round_for_all_clients() {
        let run = |index, round| Ok(if (index, round) == (1, 2) { Figures::new() } else { round_as_figure(round) });

        let samples = run_rounds(2, 3, run).unwrap();

        assert_eq!(samples[0]["round"], [1.0, 3.0]);
        assert_eq!(samples[1]["round"], [1.0, 3.0]);
    }

    #[test]
    fn figures_are_divided_within_each_round() {
        let samples =
            |client: &str, times: [f64; 4]| (client.to_owned(), Samples::from([("cache_ms".to_owned(), times.into())]));
        let mut results = Results::default();
        results
            .replace("tree", vec![samples("ours", [f64::NAN, 1.0, 8.0, 9.0]), samples("peer", [4.0, 2.0, 4.0, 18.0])]);

        let text = render(&results, "peer");

        // The ratio of the medians would be 2.
        assert!(text.ends_with("| ours | 3 | 0.50 (0.50–1.25), tie | – | – |\n"), "{text}");
    }

    #[test]
    fn each_column_has_its_own_best_peer() {
        let samples = |client: &str, cost: f64, rate: f64| {
            let metrics = [("cpu_us_per_op".to_owned(), vec![cost]), ("ops_per_s".to_owned(), vec![rate])];
            (client.to_owned(), Samples::from(metrics))
        };
        let mut results = Results::default();
        results.replace(
            "reads",
            vec![
                samples("baseline", 0.1, 900.0),
                samples("zk-ours", 1.0, 100.0),
                samples("cheap", 2.0, 50.0),
                samples("fast", 4.0, 125.0),
                samples("reference", 5.0, 10.0),
            ],
        );

        let text = render(&results, "reference");

        let row = "| zk-ours ÷ best peer | | 0.50 (0.50–0.50): cheap | 0.80 (0.80–0.80): fast | – |\n";
        assert!(text.ends_with(row), "{text}");
    }

    #[test]
    fn the_quartiles_of_thirteen_rounds_are_the_fourth_and_the_tenth() {
        assert_eq!(cell((1..=13).rev().map(f64::from).collect()), "7.00 (4.00–10.00)");
    }

    #[test]
    fn only_quartiles_that_include_one_are_a_tie() {
        assert_eq!(cell(vec![0.7, 0.8, 0.9, 0.99, 5.0]), "0.90 (0.80–0.99)");
        assert_eq!(cell(vec![0.7, 0.8, 0.9, 0.999, 5.0]), "0.90 (0.80–1.00), tie");
    }
}
