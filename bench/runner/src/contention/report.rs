//! Shows the results of the benchmark `contention`, in which workers compete for a recipe, as
//! tables and as an SVG diagram.
//!
//! A `Case` is a recipe with one set of options. A `Variant` is a client that implements it. The
//! *baseline* variant uses a few plain calls, and handles no faults.

use std::{collections::BTreeSet, fmt::Write};

use super::cases::{CASES, Case, ONE_PATH_CASES, ROUND_TRIP, Variant};
use crate::{plot::STYLE, results::Results, table::EMPTY_CELL};

/// The diagram has a panel for each case, in a grid.
const COLUMNS: usize = 3;
const PANEL_WIDTH: f64 = 252.0;
const PANEL_HEIGHT: f64 = 190.0;
const HEADER_HEIGHT: f64 = 78.0;

/// The numbers of workers that are marked on the axis.
const MARKED_WORKERS: [usize; 5] = [1, 5, 20, 100, 1000];

const LINE_STYLE: &str = "polyline{fill:none!important;stroke-width:2}polyline.ours{stroke:#0969da}\
polyline.baseline{stroke:#bf8700;stroke-dasharray:5 4}polyline.peer{stroke:#9a9fa6}.note{font-size:12px}\
@media(prefers-color-scheme:dark){polyline.ours{stroke:#4493f8}polyline.baseline{stroke:#d29922}polyline.peer{stroke:#6e7681}}";

/// Returns the JSON key of the operations per second.
pub(super) fn rate_key(workers: usize) -> String {
    format!("ops_per_s_of_{workers}")
}

/// Returns the JSON key of the requests per operation.
pub(super) fn requests_key(workers: usize) -> String {
    format!("requests_of_{workers}")
}

/// Returns the JSON key of the bytes per operation, in both directions.
pub(super) fn bytes_key(workers: usize) -> String {
    format!("bytes_of_{workers}")
}

/// The figures of one client for a number of workers.
struct Point {
    workers: usize,
    rate: f64,
    requests: f64,
}

/// Returns the points of each variant of `case`. Omits variants without results.
fn series(results: &Results, case: &Case) -> Vec<(Variant, Vec<Point>)> {
    let mut series = Vec::new();
    for &variant in case.variants {
        let points: Vec<Point> =
            case.workers.iter().filter_map(|&workers| point(results, case, variant, workers)).collect();
        if !points.is_empty() {
            series.push((variant, points));
        }
    }
    series
}

/// Returns the figures of one run, or `None` if it was not measured.
fn point(results: &Results, case: &Case, variant: Variant, workers: usize) -> Option<Point> {
    let rate = results.spread(case.name, variant.client(), &rate_key(workers))?.median;
    let requests = results.spread(case.name, variant.client(), &requests_key(workers))?.median;
    Some(Point { workers, rate, requests })
}

fn measured_cases(results: &Results) -> Vec<&'static Case> {
    CASES.iter().filter(|case| !series(results, case).is_empty()).collect()
}

fn title() -> String {
    format!("Operations a second by workers, with a round trip of {} ms", ROUND_TRIP.as_millis())
}

/// Appends the table in Markdown, if there are results.
pub(crate) fn table(results: &Results, text: &mut String) {
    let cases = measured_cases(results);
    if cases.is_empty() {
        return;
    }
    let columns: BTreeSet<usize> = cases.iter().flat_map(|case| case.workers).copied().collect();
    _ = writeln!(text, "\n### `contention`\n\n{}. Requests for each operation are in brackets.", title());
    for origin in cases.iter().map(|case| results.origin(case.name)).collect::<BTreeSet<_>>() {
        _ = writeln!(text, "{origin}");
    }
    text.push_str("\n| recipe | client |");
    for workers in &columns {
        _ = write!(text, " {workers} |");
    }
    _ = writeln!(text, "\n|---|---|{}", "---:|".repeat(columns.len()));
    for case in cases {
        for (index, (variant, points)) in series(results, case).into_iter().enumerate() {
            _ = write!(text, "| {} | {} |", if index == 0 { case.title } else { "" }, variant.client());
            for &workers in &columns {
                if let Some(Point { rate, requests, .. }) = points.iter().find(|point| point.workers == workers) {
                    let decimals = if *requests < 0.1 { 3 } else { 1 };
                    _ = write!(text, " {rate:.0} ({requests:.decimals$})");
                }
                text.push_str(" |");
            }
            text.push('\n');
        }
    }
}

/// Appends the table of the [`ONE_PATH_CASES`] in Markdown, if there are results.
pub(crate) fn one_path_table(results: &Results, text: &mut String) {
    let cases: Vec<_> = ONE_PATH_CASES.iter().filter(|case| results.clients(case.name).next().is_some()).collect();
    if cases.is_empty() {
        return;
    }
    text.push_str("\n### Many tasks on one path\n\n");
    for origin in cases.iter().map(|case| results.origin(case.name)).collect::<BTreeSet<_>>() {
        _ = writeln!(text, "{origin}");
    }
    text.push_str("\n| recipe | round trip | tasks | client | acquires a second | requests each | bytes each |\n");
    text.push_str("|---|---:|---:|---|---:|---:|---:|\n");
    for case in cases {
        for &workers in case.workers {
            for client in results.clients(case.name) {
                _ = write!(text, "| {} | {} ms | {workers} | {client} |", case.title, case.round_trip.as_millis());
                for (key, decimals) in [(rate_key(workers), 0), (requests_key(workers), 1), (bytes_key(workers), 0)] {
                    let cell =
                        results.spread(case.name, client, &key).map(|figure| format!("{:.decimals$}", figure.median));
                    _ = write!(text, " {} |", cell.as_deref().unwrap_or(EMPTY_CELL));
                }
                text.push('\n');
            }
        }
    }
}

/// Returns the CSS class of a variant's line.
fn class(variant: Variant) -> &'static str {
    match variant {
        Variant::Recipe => "ours",
        Variant::Baseline => "baseline",
        Variant::Curator | Variant::Kazoo | Variant::ZookeeperClient | Variant::Plain => "peer",
    }
}

/// Returns the diagram, if there are results.
pub(crate) fn picture(results: &Results) -> Option<String> {
    let cases = measured_cases(results);
    if cases.is_empty() {
        return None;
    }
    let width = PANEL_WIDTH * COLUMNS as f64;
    let height = HEADER_HEIGHT + PANEL_HEIGHT * cases.len().div_ceil(COLUMNS) as f64;
    let title = title();
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" height=\"{height}\" \
         role=\"img\" aria-label=\"{title}\"><style>{STYLE}{LINE_STYLE}</style>\
         <text class=\"title\" x=\"8\" y=\"22\">{title}</text>\
         <text class=\"note\" x=\"8\" y=\"42\">Both axes are logarithmic: more is better</text>"
    );
    draw_legend(&mut svg);
    for (index, case) in cases.into_iter().enumerate() {
        let x = PANEL_WIDTH * (index % COLUMNS) as f64;
        let y = HEADER_HEIGHT + PANEL_HEIGHT * (index / COLUMNS) as f64;
        _ = write!(svg, "<g transform=\"translate({x} {y})\">");
        draw_panel(case, &series(results, case), &mut svg);
        svg.push_str("</g>");
    }
    svg.push_str("</svg>\n");
    Some(svg)
}

fn draw_legend(svg: &mut String) {
    let legend =
        [("ours", "this client"), ("baseline", "baseline"), ("peer", "Curator; for WriteBatcher, plain writes")];
    for (index, (class, label)) in legend.into_iter().enumerate() {
        let x = 8 + index * 120;
        _ = write!(
            svg,
            "<polyline class=\"{class}\" points=\"{x},60 {},60\"/><text x=\"{}\" y=\"64\">{label}</text>",
            x + 24,
            x + 30
        );
    }
}

/// Draws a line for each variant of a case. Both axes are logarithmic, and the vertical one starts
/// and ends at a power of ten.
fn draw_panel(case: &Case, series: &[(Variant, Vec<Point>)], svg: &mut String) {
    let left = 56.0;
    let right = PANEL_WIDTH - 20.0;
    let top = 32.0;
    let bottom = PANEL_HEIGHT - 30.0;
    // For example, rates from 30 to 4,000 give an axis from 10^1 to 10^4.
    let exponents = || series.iter().flat_map(|(_, points)| points).map(|point| point.rate.log10());
    let min_exponent = exponents().fold(f64::MAX, f64::min).floor();
    let max_exponent = exponents().fold(min_exponent + 1.0, f64::max).ceil();
    let most_workers = case.workers.iter().copied().fold(1, usize::max);
    let x_of = |workers: usize| left + (right - left) * (workers as f64).log10() / (most_workers as f64).log10();
    let y_of = |rate: f64| bottom - (bottom - top) * (rate.log10() - min_exponent) / (max_exponent - min_exponent);

    _ = write!(svg, "<text x=\"{left}\" y=\"18\">{}</text>", case.title);
    // A labelled grid line at each power of ten.
    for exponent in min_exponent as i32..=max_exponent as i32 {
        let rate = 10_f64.powi(exponent);
        let y = y_of(rate);
        _ = write!(svg, "<line class=\"grid\" x1=\"{left}\" y1=\"{y:.1}\" x2=\"{right}\" y2=\"{y:.1}\"/>");
        _ = write!(
            svg,
            "<text class=\"note\" x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{rate}</text>",
            left - 8.0,
            y + 4.0
        );
    }
    for workers in MARKED_WORKERS.into_iter().filter(|workers| *workers <= most_workers) {
        let x = x_of(workers);
        let y = bottom + 18.0;
        _ = write!(svg, "<text class=\"note\" x=\"{x:.1}\" y=\"{y}\" text-anchor=\"middle\">{workers}</text>");
    }
    // This project's recipe is the first variant. Drawing in reverse order puts its line on top.
    for (variant, points) in series.iter().rev() {
        let class = class(*variant);
        let coordinates: Vec<_> = points.iter().map(|point| (x_of(point.workers), y_of(point.rate))).collect();
        let line: Vec<_> = coordinates.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        _ = write!(svg, "<polyline class=\"{class}\" points=\"{}\"/>", line.join(" "));
        for (x, y) in coordinates {
            _ = write!(svg, "<circle class=\"{class}\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\"/>");
        }
    }
}
