//! Draws the results as SVG diagrams, for light and dark backgrounds.

use std::{fmt::Write, fs, path::Path};

use crate::{
    Result,
    clients::BASELINE,
    contention,
    plan::find,
    results::{Results, Spread, is_ours},
};

const WIDTH: f64 = 760.0;
const LABEL_WIDTH: f64 = 160.0;
const VALUE_WIDTH: f64 = 70.0;
const BAR_HEIGHT: f64 = 16.0;
const ROW_HEIGHT: f64 = 22.0;
const HEADER_HEIGHT: f64 = 64.0;
/// The room below the bars, for the labels of the axis.
const FOOTER_HEIGHT: f64 = 30.0;
/// The distance from the top of a row to the baseline of its text.
const TEXT_OFFSET: f64 = 13.0;
const MIN_BAR_WIDTH: f64 = 2.0;

/// Colours that are distinct for colour-blind readers too, and legible on white and on near-black.
pub(crate) const STYLE: &str = "text{font:13px system-ui,sans-serif;fill:#24292f}.title{font-weight:600;font-size:15px}.note{fill:#57606a}\
.ours{fill:#0969da}.peer{fill:#9a9fa6}.baseline{fill:#bf8700}.range{stroke:#24292f;stroke-width:1.5}.grid{stroke:#8c959f;stroke-opacity:.35}\
@media(prefers-color-scheme:dark){text{fill:#e6edf3}.note{fill:#9198a1}.ours{fill:#4493f8}.peer{fill:#6e7681}.baseline{fill:#d29922}\
.range{stroke:#e6edf3}}";

/// Draws the diagrams that the documentation shows.
pub(crate) fn draw(results: &Results, folder: &Path, uses_real_server: bool) -> Result<()> {
    let pictures = if uses_real_server {
        vec![
            ("real-tree-1ms.svg", bar_chart(results, "tree-1ms")),
            ("real-contention.svg", contention::report::picture(results)),
        ]
    } else {
        vec![("reads.svg", bar_chart(results, "reads"))]
    };
    for (name, picture) in pictures {
        if let Some(picture) = picture {
            fs::write(folder.join(name), picture)?;
        }
    }
    Ok(())
}

/// Returns a logarithmic bar chart of a workload's first metric, with the best client on top. A bar
/// shows the median, and a line the range. Returns `None` if fewer than two clients have results.
fn bar_chart(results: &Results, name: &str) -> Option<String> {
    let plan = find(name)?;
    let metric = plan.metrics[0];
    let mut bars: Vec<_> = results
        .clients(name)
        .filter_map(|client| Some((client, results.spread(name, client, metric.key)?)))
        .filter(|(_, spread)| spread.median > 0.0)
        .collect();
    if bars.len() < 2 {
        return None;
    }
    bars.sort_by(|(_, a), (_, b)| a.median.total_cmp(&b.median));
    let min = bars.iter().map(|(_, spread)| spread.min).reduce(f64::min)?.max(f64::MIN_POSITIVE);
    let max = bars.iter().map(|(_, spread)| spread.max).fold(min, f64::max);
    let axis = LogAxis::covering(min, max);
    let height = HEADER_HEIGHT + ROW_HEIGHT * bars.len() as f64 + FOOTER_HEIGHT;

    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" width=\"{WIDTH}\" height=\"{height}\" role=\"img\" \
         aria-label=\"{}\"><style>{STYLE}</style>",
        plan.title
    );
    _ = write!(svg, "<text class=\"title\" x=\"8\" y=\"22\">{}</text>", plan.title);
    _ = write!(svg, "<text class=\"note\" x=\"8\" y=\"44\">{}, logarithmic: less is better</text>", metric.title);
    draw_grid(&mut svg, &axis, height);
    for (index, (client, spread)) in bars.iter().enumerate() {
        let y = HEADER_HEIGHT + ROW_HEIGHT * index as f64;
        draw_row(&mut svg, &axis, y, client, spread, metric.decimals);
    }
    svg.push_str("</svg>\n");
    Some(svg)
}

/// A logarithmic axis from `10^first_decade` to `10^last_decade`.
struct LogAxis {
    first_decade: f64,
    last_decade: f64,
}

impl LogAxis {
    fn covering(min: f64, max: f64) -> Self {
        // Dividing by 1.5 keeps the start below `min`, so that the shortest bar is visible.
        Self { first_decade: (min / 1.5).log10().floor(), last_decade: max.log10().ceil() }
    }

    fn x_of(&self, value: f64) -> f64 {
        let width = WIDTH - LABEL_WIDTH - VALUE_WIDTH;
        let decades = (self.last_decade - self.first_decade).max(1.0);
        LABEL_WIDTH + width * (value.log10() - self.first_decade) / decades
    }
}

/// Draws a labelled grid line at each power of ten.
fn draw_grid(svg: &mut String, axis: &LogAxis, height: f64) {
    // The lines reach a little beyond the rows at both ends.
    let bottom = height - FOOTER_HEIGHT + 4.0;
    for decade in axis.first_decade as i32..=axis.last_decade as i32 {
        let value = 10_f64.powi(decade);
        let x = axis.x_of(value);
        _ = write!(
            svg,
            "<line class=\"grid\" x1=\"{x:.1}\" y1=\"{:.1}\" x2=\"{x:.1}\" y2=\"{bottom:.1}\"/>",
            HEADER_HEIGHT - 6.0
        );
        _ = write!(
            svg,
            "<text class=\"note\" x=\"{x:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{value}</text>",
            bottom + 16.0
        );
    }
}

/// Draws a client's name, its bar, its range line, and its median as text.
fn draw_row(svg: &mut String, axis: &LogAxis, y: f64, client: &str, spread: &Spread, decimals: usize) {
    let class = match client {
        BASELINE => "baseline",
        client if is_ours(client) => "ours",
        _ => "peer",
    };
    let end = axis.x_of(spread.median);
    let middle = y + BAR_HEIGHT / 2.0;
    _ = write!(
        svg,
        "<text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"end\">{client}</text>",
        LABEL_WIDTH - 8.0,
        y + TEXT_OFFSET
    );
    _ = write!(
        svg,
        "<rect class=\"{class}\" x=\"{LABEL_WIDTH}\" y=\"{y:.1}\" width=\"{:.1}\" height=\"{BAR_HEIGHT}\" rx=\"2\"/>",
        (end - LABEL_WIDTH).max(MIN_BAR_WIDTH)
    );
    let from = axis.x_of(spread.min);
    let to = axis.x_of(spread.max);
    _ = write!(svg, "<line class=\"range\" x1=\"{from:.1}\" y1=\"{middle:.1}\" x2=\"{to:.1}\" y2=\"{middle:.1}\"/>");
    _ = write!(
        svg,
        "<text x=\"{:.1}\" y=\"{:.1}\">{:.decimals$}</text>",
        to.max(end) + 6.0,
        y + TEXT_OFFSET,
        spread.median
    );
}
