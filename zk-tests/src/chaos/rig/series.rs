//! The run as a series of equal spans of time.

use super::history::{History, Observation, Outcome, Time};

/// The most spans.
const MOST: u64 = 360;

/// Counts and latencies over time.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) start_time: Time,
    pub(crate) span: Time,
    pub(crate) spans: Vec<Span>,
    /// The times when sessions were lost.
    pub(crate) lost: Vec<Time>,
}

/// The operations that ended in one span.
#[derive(Clone, Debug, Default)]
pub(crate) struct Span {
    pub(crate) done: usize,
    pub(crate) refused: usize,
    pub(crate) in_doubt: usize,
    /// The latencies of applied operations that did not wait for other clients, in nanoseconds,
    /// sorted.
    latencies: Vec<u64>,
}

impl Series {
    pub(crate) fn new(history: &History, start_time: Time) -> Self {
        let ends = history.ops.values().filter_map(|op| Some(op.end.as_ref()?.0));
        let length = ends.max().unwrap_or(start_time).saturating_sub(start_time).max(1);
        let span = (length / MOST).max(1_000_000_000);
        let count = usize::try_from(length / span + 1).expect("there are few spans");
        let mut series = Self { start_time, span, spans: vec![Span::default(); count], lost: Vec::new() };
        for op in history.ops.values() {
            let Some((at, outcome)) = &op.end else { continue };
            let index = usize::try_from(at.saturating_sub(start_time) / span).unwrap_or(usize::MAX).min(count - 1);
            let slot = &mut series.spans[index];
            match outcome {
                Outcome::Done(_) => slot.done += 1,
                Outcome::Refused(_) => slot.refused += 1,
                Outcome::Unknown(_) => slot.in_doubt += 1,
            }
            if matches!(outcome, Outcome::Done(_)) && !op.call.waits() {
                slot.latencies.push(at.saturating_sub(op.start_time));
            }
        }
        series.spans.iter_mut().for_each(|span| span.latencies.sort_unstable());
        series.lost = history
            .observations
            .iter()
            .filter_map(|observation| match observation {
                Observation::SessionEnded { at, .. } => Some(*at),
                _ => None,
            })
            .collect();
        series
    }

    /// Returns the length of a span in seconds.
    pub(crate) fn seconds(&self) -> f64 {
        self.spans.len() as f64 * self.span as f64 / 1e9
    }

    /// Returns the number of operations a second that ended in a span.
    pub(crate) fn rate(&self, count: usize) -> f64 {
        count as f64 / (self.span as f64 / 1e9)
    }
}

impl Span {
    /// Returns a latency in milliseconds, or nothing if no operation ended.
    pub(crate) fn percentile(&self, percent: usize) -> Option<f64> {
        let last = self.latencies.len().checked_sub(1)?;
        let index = (self.latencies.len() * percent / 100).min(last);
        Some(self.latencies[index] as f64 / 1e6)
    }
}
