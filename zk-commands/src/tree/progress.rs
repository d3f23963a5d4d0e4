//! Shows the progress of long operations on standard error, if that is a terminal.

use std::{
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

use zk_blocking::Wait;

use crate::session::Session;

/// Operations that take less time than this show nothing.
const DELAY: Duration = Duration::from_millis(400);
/// The minimum time between two updates of the line.
const INTERVAL: Duration = Duration::from_millis(100);
/// The width of the bar, in characters.
const WIDTH: u64 = 30;
/// Moves the cursor to the start of the line, and erases the line.
const CLEAR_LINE: &str = "\r\x1b[K";

/// A progress line. Dropping it removes the line.
pub(crate) struct Progress {
    verb: &'static str,
    done: u64,
    total: Option<u64>,
    /// When to print the line next. `None` when standard error is not a terminal.
    next_print: Option<Instant>,
    is_shown: bool,
}

impl Progress {
    pub(crate) fn new(verb: &'static str) -> Self {
        let next_print = io::stderr().is_terminal().then(|| Instant::now() + DELAY);
        Self { verb, done: 0, total: None, next_print, is_shown: false }
    }

    pub(crate) fn with_total(verb: &'static str, total: u64) -> Self {
        let mut progress = Self::new(verb);
        progress.total = Some(total);
        progress
    }

    /// Creates the progress line of a tree walk that also prints results. If these go to a
    /// terminal, the user already sees progress, so the line stays hidden.
    pub(crate) fn of_printing_walk(verb: &'static str, session: &Session, path: &str) -> Self {
        if session.output.is_terminal() {
            return Self { verb, done: 0, total: None, next_print: None, is_shown: false };
        }
        Self::of_walk(verb, session, path)
    }

    /// Creates the progress line of a tree walk. If the line can be shown, asks the server for the
    /// number of nodes.
    pub(crate) fn of_walk(verb: &'static str, session: &Session, path: &str) -> Self {
        let mut progress = Self::new(verb);
        if progress.next_print.is_some() {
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
        let Some(next_print) = self.next_print else { return };
        let now = Instant::now();
        if now >= next_print {
            self.next_print = Some(now + INTERVAL);
            self.is_shown = true;
            _ = write!(io::stderr(), "{CLEAR_LINE}{}", progress_text(self.verb, self.done, self.total));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            _ = write!(io::stderr(), "{CLEAR_LINE}");
        }
    }
}

fn progress_text(verb: &str, done: u64, total: Option<u64>) -> String {
    match total {
        // The tree may have grown since it was counted.
        Some(total) if total >= done => {
            let filled = usize::try_from(done * WIDTH / total.max(1)).unwrap_or_default();
            format!("{verb} [{:<width$}] {done} of {total}", "#".repeat(filled), width = WIDTH as usize)
        }
        Some(_) | None => format!("{verb} {done}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_needs_a_total() {
        assert_eq!(progress_text("deleting", 0, Some(10)), format!("deleting [{}] 0 of 10", " ".repeat(30)));
        assert_eq!(
            progress_text("deleting", 5, Some(10)),
            format!("deleting [{}{}] 5 of 10", "#".repeat(15), " ".repeat(15))
        );
        assert_eq!(progress_text("deleting", 10, Some(10)), format!("deleting [{}] 10 of 10", "#".repeat(30)));
        // The tree has grown since it was counted, so the total is useless.
        assert_eq!(progress_text("deleting", 11, Some(10)), "deleting 11");
        assert_eq!(progress_text("importing", 7, None), "importing 7");
    }
}
