//! Shows the progress of long operations on standard error, if that is a terminal.

use std::{
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use zk_blocking::Wait;

use crate::session::Session;

/// Operations that take less time than this show nothing.
const DELAY: Duration = Duration::from_millis(400);

/// A progress line. Dropping it removes the line.
pub(crate) struct Progress {
    verb: &'static str,
    done: u64,
    total: Option<u64>,
    line: Line,
}

enum Line {
    Hidden,
    Due(Instant),
    Shown(ProgressBar),
}

impl Progress {
    pub(crate) fn new(verb: &'static str) -> Self {
        let line = if io::stderr().is_terminal() { Line::Due(Instant::now() + DELAY) } else { Line::Hidden };
        Self { verb, done: 0, total: None, line }
    }

    pub(crate) fn with_total(verb: &'static str, total: u64) -> Self {
        Self { total: Some(total), ..Self::new(verb) }
    }

    /// Creates the progress line of a tree walk that also prints results. If these go to a
    /// terminal, the user already sees progress, so the line stays hidden.
    pub(crate) fn of_printing_walk(verb: &'static str, session: &Session, path: &str) -> Self {
        if session.output.is_terminal() {
            return Self { line: Line::Hidden, ..Self::new(verb) };
        }
        Self::of_walk(verb, session, path)
    }

    /// Creates the progress line of a tree walk. If the line can be shown, asks the server for the
    /// number of nodes.
    pub(crate) fn of_walk(verb: &'static str, session: &Session, path: &str) -> Self {
        let mut progress = Self::new(verb);
        if matches!(progress.line, Line::Due(_)) {
            // The total is the descendants plus the node itself. Servers before 3.6 cannot count
            // the nodes, so the total stays unknown.
            let below = session.client.get_all_children_number(path).timeout(session.request_timeout).wait();
            progress.total = below.ok().and_then(|below| u64::try_from(below).ok()).map(|below| below + 1);
        }
        progress
    }

    pub(crate) fn step(&mut self) {
        self.advance(1);
    }

    pub(crate) fn advance(&mut self, steps: u64) {
        self.done += steps;
        if matches!(self.line, Line::Due(due) if Instant::now() >= due) {
            self.line = Line::Shown(self.bar());
        }
        let Line::Shown(bar) = &self.line else { return };
        // The tree may have grown since it was counted.
        if self.total.is_some_and(|total| self.done > total) {
            bar.set_length(self.done);
        }
        bar.set_position(self.done);
    }

    /// Returns a bar that clears its line when it is dropped.
    fn bar(&self) -> ProgressBar {
        let template = if self.total.is_some() { "{prefix} [{bar:30}] {pos} of {len}" } else { "{prefix} {pos}" };
        let style = ProgressStyle::with_template(template).expect("the template is valid").progress_chars("# ");
        ProgressBar::with_draw_target(self.total, ProgressDrawTarget::stderr()).with_style(style).with_prefix(self.verb)
    }
}
