//! Parses the name-value answers to the four-letter words `conf`, `dirs`, `envi` and `mntr`.

use alloc::{
    string::{String, ToString},
    vec::Vec,
};

/// Names and values in the server's order, one pair a line: `name=value`, or separated by a tab in
/// `mntr`, or `name: value` in `dirs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pairs(Vec<(String, String)>);

impl Pairs {
    /// Parses an answer. Returns `None` if a line has another form, or there are no pairs. Skips
    /// empty lines and headings.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut pairs = Vec::new();
        for line in text.lines() {
            if line.is_empty() || is_heading(line) {
                continue;
            }
            let (name, value) = split(line)?;
            pairs.push((name.to_string(), value.to_string()));
        }
        (!pairs.is_empty()).then_some(Self(pairs))
    }

    /// Returns all names with their values.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the first value of a name.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// Returns a value that is a whole number.
    pub fn number(&self, name: &str) -> Option<i64> {
        self.get(name)?.parse().ok()
    }
}

/// Returns whether a line is a heading, such as `Environment:`, or `membership: ` above the members
/// of an ensemble.
fn is_heading(line: &str) -> bool {
    line.trim_end().ends_with(':') && !line.contains('=')
}

fn split(line: &str) -> Option<(&str, &str)> {
    // Looks for a tab first, because metric names may contain `=`. Splits at the first
    // separator, because values may contain any character.
    let pair = line.split_once('\t').or_else(|| line.split_once('=')).or_else(|| line.split_once(": "));
    pair.filter(|(name, _)| !name.is_empty())
}

#[cfg(test)]
mod tests;
