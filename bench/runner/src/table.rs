//! Writes results as tables.

use std::fmt::Write;

use crate::{
    clients::BASELINE,
    contention,
    plan::{Metric, PLANS, find},
    results::Results,
};

const COUNTS: &[Metric] = &[
    Metric { key: "syscalls_per_op", title: "system calls/op", decimals: 3 },
    Metric { key: "allocations_per_op", title: "allocations/op", decimals: 2 },
    Metric { key: "instructions_per_op", title: "instructions/op", decimals: 0 },
];

/// Returns all results in Markdown.
pub(crate) fn render(results: &Results) -> String {
    let mut text = format!("Measured on {}. Medians, with the least and the most in brackets.\n", results.machine);
    for missing in &results.missing {
        _ = writeln!(text, "\nNot measured: {missing}.");
    }
    for name in PLANS.iter().map(|plan| plan.name) {
        if results.clients(name).next().is_some() {
            workload(results, name, &mut text);
        }
    }
    contention::report::table(results, &mut text);
    text
}

fn workload(results: &Results, name: &str, text: &mut String) {
    let Some(plan) = find(name) else { return };
    let judged = plan.metrics[0];
    let best = results.best_peer(name, judged.key);
    let is_known =
        |metric: &&Metric| results.clients(name).any(|client| results.spread(name, client, metric.key).is_some());
    let metrics: Vec<&Metric> =
        plan.metrics.iter().chain(COUNTS.iter().filter(|count| count.key != judged.key)).filter(is_known).collect();

    let has_baseline = results.clients(name).any(|client| client == BASELINE);
    let ratio_titles = [has_baseline.then_some(" × baseline |"), best.map(|_| " × best peer |")];
    let ratio_titles: Vec<&str> = ratio_titles.into_iter().flatten().collect();

    _ = writeln!(text, "\n### {}\n", plan.title);
    _ = write!(text, "| client |");
    for (index, metric) in metrics.iter().enumerate() {
        _ = write!(text, " {} |", metric.title);
        if index == 0 {
            _ = write!(text, "{}", ratio_titles.concat());
        }
    }
    _ = writeln!(text, "\n|---|{}", "---:|".repeat(metrics.len() + ratio_titles.len()));
    for client in results.clients(name) {
        _ = write!(text, "| {client} |");
        for (index, metric) in metrics.iter().enumerate() {
            let decimals = metric.decimals;
            match results.spread(name, client, metric.key) {
                Some(spread) if index == 0 => {
                    let (median, least, most) = (spread.median, spread.least, spread.most);
                    _ = write!(text, " {median:.decimals$} ({least:.decimals$}–{most:.decimals$}) |");
                }
                Some(spread) => _ = write!(text, " {:.decimals$} |", spread.median),
                None => _ = write!(text, " – |"),
            }
            if index == 0 {
                if has_baseline {
                    let times = (client != BASELINE || name == "large-reads-kept")
                        .then(|| results.times_baseline(name, client, metric.key))
                        .flatten();
                    _ = write!(text, " {} |", ratio(times));
                }
                if let Some((_, best)) = best {
                    let own = results.spread(name, client, metric.key);
                    _ = write!(text, " {} |", ratio(own.map(|own| own.median / best)));
                }
            }
        }
        _ = writeln!(text);
    }
}

fn ratio(ratio: Option<f64>) -> String {
    match ratio {
        Some(ratio) if ratio < 10.0 => format!("{ratio:.2}"),
        Some(ratio) => format!("{ratio:.0}"),
        None => "–".to_owned(),
    }
}
