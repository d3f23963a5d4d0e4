//! Test programs that run clients for minutes or hours. This crate is not published.
//!
//! | program | checks |
//! |---|---|
//! | `chaos` | the guarantees of ZooKeeper and the recipes, on real servers under faults |
//! | `upgrades` | the same, and that servers keep equal trees, while they are upgraded and rolled back |
//! | `soak` | that short-lived clients leak nothing |
//! | `losses` | that clients report the right cause of a lost connection |
//!
//! Each program has a module of its name with a `main`; that of `upgrades` is inside `chaos`.
//! `.ci/nightly` runs them.

#[cfg(unix)]
pub mod chaos;
#[cfg(unix)]
pub mod fleet;
#[cfg(target_os = "linux")]
pub mod losses;
pub mod program;
#[cfg(unix)]
pub mod soak;

/// Returns a parser for a flag whose value must be in `range`. Unlike clap's, it also parses floats.
#[cfg(unix)]
fn in_range<T>(range: std::ops::RangeInclusive<T>) -> impl Fn(&str) -> Result<T, String> + Clone
where
    T: std::str::FromStr + PartialOrd + std::fmt::Display + Clone,
{
    move |text| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| format!("expected a number from {} to {}", range.start(), range.end()))
    }
}

// Only tests and examples use these, but a dev-dependency cannot be optional.
#[cfg(feature = "foreign")]
use zookeeper_client as _;
#[cfg(feature = "frameworks")]
use {axum as _, metrics as _, metrics_exporter_prometheus as _, tonic as _, tonic_health as _};
