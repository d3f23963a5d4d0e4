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

/// Parses the value of a flag, which must be in a range.
#[cfg(unix)]
fn parse_in_range<T: std::str::FromStr + PartialOrd + std::fmt::Display>(
    text: &str,
    min: T,
    max: T,
) -> Result<T, String> {
    let number = text.parse().ok().filter(|number| *number >= min && *number <= max);
    number.ok_or_else(|| format!("{text:?} is no number from {min} to {max}"))
}

// Only tests and examples use these, but a dev-dependency cannot be optional.
#[cfg(feature = "foreign")]
use zookeeper_client as _;
#[cfg(feature = "frameworks")]
use {axum as _, metrics as _, metrics_exporter_prometheus as _, tonic as _, tonic_health as _};
