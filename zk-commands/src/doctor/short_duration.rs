//! Formats measured durations.

use std::{fmt, time::Duration};

/// Displays a duration in a suitable unit.
pub(crate) fn short_duration(duration: Duration) -> impl fmt::Display {
    fmt::from_fn(move |f| match duration.as_secs_f64() * 1e3 {
        ms if ms < 1.0 => write!(f, "{ms:.2} ms"),
        ms if ms < 10.0 => write!(f, "{ms:.1} ms"),
        ms if ms < 1_000.0 => write!(f, "{ms:.0} ms"),
        ms if ms % 1_000.0 == 0.0 => write!(f, "{:.0} s", ms / 1e3),
        ms => write!(f, "{:.1} s", ms / 1e3),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_suitable_unit_and_precision() {
        for (micros, text) in
            [(42, "0.04 ms"), (1_260, "1.3 ms"), (42_400, "42 ms"), (2_000_000, "2 s"), (2_340_000, "2.3 s")]
        {
            assert_eq!(short_duration(Duration::from_micros(micros)).to_string(), text);
        }
    }
}
