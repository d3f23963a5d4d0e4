//! The pauses of a background task after errors of the server.

use core::time::Duration;

/// A pause that doubles from one error to the next, up to a longest one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DoublingPause {
    first: Duration,
    longest: Duration,
    next: Duration,
}

impl DoublingPause {
    pub(crate) const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, next: first }
    }

    /// Returns how long to wait now.
    pub(crate) fn next(&mut self) -> Duration {
        let pause = self.next;
        self.next = self.longest.min(pause * 2);
        pause
    }

    /// Begins with the first pause again, after a success.
    pub(crate) fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_begin_anew_after_a_success() {
        let mut pause = DoublingPause::new(Duration::from_secs(1), Duration::from_secs(5));
        let pauses: Vec<_> = (0..5).map(|_| pause.next().as_secs()).collect();
        pause.reset();

        assert_eq!(pauses, [1, 2, 4, 5, 5]);
        assert_eq!(pause.next(), Duration::from_secs(1));
    }
}
