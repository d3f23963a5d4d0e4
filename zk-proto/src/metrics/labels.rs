//! The constant labels that tell the clients on a Prometheus page apart.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};

/// The labels of the page's own series, and those of Prometheus's histograms and summaries.
const RESERVED: [&str; 6] = ["operation", "outcome", "code", "cause", "le", "quantile"];

/// Why [`PrometheusPage::add`](super::PrometheusPage::add) refused a client's labels.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LabelError {
    /// The name does not match `[a-zA-Z_][a-zA-Z0-9_]*`.
    #[error("invalid label name {0:?}: use ASCII letters, digits and '_', and do not begin with a digit")]
    InvalidName(String),
    /// The name begins with `__`, or is `operation`, `outcome`, `code`, `cause`, `le` or
    /// `quantile`.
    #[error("the label name {0:?} is reserved")]
    ReservedName(String),
    /// The name occurs twice among the client's labels.
    #[error("the label name {0:?} occurs twice")]
    DuplicateName(String),
    /// Another client on the page has the same labels.
    #[error("another client on the page has the same labels")]
    DuplicateClient,
}

/// Formats labels as `a="1",b="2"`. Labels that Prometheus considers equal give equal text: they
/// are sorted by name, and those with an empty value are left out.
pub(super) fn format_labels(labels: &[(&str, &str)]) -> Result<String, LabelError> {
    let mut sorted = BTreeMap::new();
    for &(name, value) in labels {
        validate_name(name)?;
        if sorted.insert(name, value).is_some() {
            return Err(LabelError::DuplicateName(name.into()));
        }
    }
    sorted.retain(|_, value| !value.is_empty());
    let pairs: Vec<_> = sorted.iter().map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect();
    Ok(pairs.join(","))
}

fn validate_name(name: &str) -> Result<(), LabelError> {
    let is_valid = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_valid {
        return Err(LabelError::InvalidName(name.into()));
    }
    if name.starts_with("__") || RESERVED.contains(&name) {
        return Err(LabelError::ReservedName(name.into()));
    }
    Ok(())
}

/// The text format has only these three escape sequences.
fn escape(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n")
}
