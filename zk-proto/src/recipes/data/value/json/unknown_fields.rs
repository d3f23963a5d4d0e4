//! Finds the stored fields that a type neither reads nor writes.
//!
//! A field that is not written back may still be read: an alias, a `null` that the type skips, or a
//! map key in another spelling. Its [`Usage`] usually shows that, but not inside a buffered value.
//! There, a probe replaces the field with nonsense. The field is unknown if the text still decodes
//! to the same value.

use std::collections::BTreeMap;

use super::tree::{self, Kind, Node, Usage};

/// A value that a field with a type rejects.
const NONSENSE: &str = r#"[{"":[{}]},"",0.5]"#;

/// Each probe decodes the whole text, so their number must not grow with it. This many find about a
/// dozen aliases. Any further field counts as unknown, so a write keeps it or fails.
const MAX_PROBES: usize = 64;

/// Sets `is_unknown` in `stored`, whose usage has been recorded. `known` is its value as the type
/// writes it, and `is_same_value` tells whether a text decodes to that.
pub(super) fn mark<'a>(stored: &'a Node<'a>, known: &Node<'_>, is_same_value: &dyn Fn(&str) -> bool) {
    let mut prober = Prober { stored: stored.text, is_same_value, probes_left: MAX_PROBES };
    let mut candidates = Candidates::default();
    candidates.collect(stored, Some(known), 0, false);
    // With a random default, every probe would fail, and every field would seem to be read.
    if !candidates.0.is_empty() && !is_same_value(stored.text) {
        prober.probes_left = 0;
    }
    while !candidates.0.is_empty() {
        let groups = Vec::from_iter(std::mem::take(&mut candidates.0));
        prober.bisect(&groups);
        // A field that the type reads may contain unknown ones.
        for (place, values) in groups {
            for value in values.into_iter().filter(|value| !value.is_unknown.get()) {
                candidates.collect(value, None, place.depth + 1, true);
            }
        }
    }
}

/// Identifies a field of a type, so that one probe serves all objects of that type.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place<'a> {
    depth: usize,
    /// A hash of the names that the type writes into the object.
    siblings: u64,
    name: &'a str,
}

/// The values of the fields that need a probe.
#[derive(Default)]
struct Candidates<'a>(BTreeMap<Place<'a>, Vec<&'a Node<'a>>>);

impl<'a> Candidates<'a> {
    /// Marks the fields that were seen to be ignored, and collects the buffered ones.
    fn collect(&mut self, stored: &'a Node<'a>, known: Option<&Node<'_>>, depth: usize, is_in_buffer: bool) {
        let is_in_buffer = is_in_buffer || matches!(stored.usage.get(), Usage::Buffered | Usage::BufferedEntry);
        let known = known.filter(|known| known.kind == stored.kind);
        if stored.kind != Kind::Object {
            let mut known = known.into_iter().flat_map(Node::values);
            for element in stored.values() {
                self.collect(element, known.next(), depth + 1, is_in_buffer);
            }
            return;
        }
        let known = known.map(Node::fields).unwrap_or_default();
        let siblings = known.keys().map(tree::hash_of).fold(0, u64::wrapping_add);
        for field in &stored.children {
            let (name, value) = (&*field.name, &field.value);
            match known.get(name).copied() {
                None if value.usage.get() == Usage::Ignored => value.is_unknown.set(true),
                None if is_in_buffer || value.usage.get() == Usage::Buffered => {
                    self.0.entry(Place { depth, siblings, name }).or_default().push(value);
                }
                known => self.collect(value, known, depth + 1, is_in_buffer),
            }
        }
    }
}

struct Prober<'a> {
    stored: &'a str,
    is_same_value: &'a dyn Fn(&str) -> bool,
    probes_left: usize,
}

impl Prober<'_> {
    /// Marks the groups that are unknown. Probes all at once, and splits them only if that fails.
    fn bisect(&mut self, groups: &[(Place<'_>, Vec<&Node<'_>>)]) {
        let values = || groups.iter().flat_map(|(_, values)| values);
        if self.probes_left == 0 || self.probe(values().map(|value| value.text).collect()) {
            values().for_each(|value| value.is_unknown.set(true));
        } else if groups.len() > 1 {
            let (left, right) = groups.split_at(groups.len() / 2);
            self.bisect(left);
            self.bisect(right);
        }
    }

    /// Returns whether the type ignores all of `values`.
    fn probe(&mut self, mut values: Vec<&str>) -> bool {
        self.probes_left -= 1;
        values.sort_by_key(|value| value.as_ptr());
        (self.is_same_value)(&tree::replace(self.stored, &values, NONSENSE))
    }
}
