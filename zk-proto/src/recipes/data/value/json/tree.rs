//! A JSON text as a tree of its slices. Values are copied as text, so no number is rounded.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
};

use serde::{
    Deserializer,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::{Error, value::RawValue};

/// `serde_json` decodes nothing deeper, but it skips an unknown field of any depth. The limit
/// bounds the stack, and how often a byte is scanned.
const MAX_DEPTH: usize = 128;

/// A JSON value.
pub(super) struct Node<'a> {
    pub(super) text: &'a str,
    pub(super) kind: Kind,
    /// The elements of a list, or the fields of an object.
    pub(super) children: Vec<Child<'a>>,
    /// A hash of the value. It ignores the order of fields, which a `HashMap` changes.
    pub(super) hash: u64,
    /// A hash that also ignores the order of elements, which a `HashSet` changes.
    pub(super) unordered_hash: u64,
    /// Whether this is the value of a field that the type does not know.
    pub(super) is_unknown: Cell<bool>,
    pub(super) usage: Cell<Usage>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Scalar,
    List,
    Object,
}

/// What the type's `Deserialize` has done with a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    Read,
    Ignored,
    /// Copied into a buffer, as for a flattened field or a tagged enum. What the type then reads
    /// from the buffer cannot be observed.
    Buffered,
    /// As `Buffered`, for an entry of a map. The type has certainly read its key.
    BufferedEntry,
}

/// An element or a field.
pub(super) struct Child<'a> {
    /// The text between the comma or bracket and the value: white space, and a field's name.
    pub(super) lead: &'a str,
    /// Empty for an element.
    pub(super) name: String,
    pub(super) value: Node<'a>,
}

impl<'a> Node<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, Error> {
        Ok(Self::new(serde_json::from_str::<&RawValue>(text)?.get(), 0))
    }

    /// `text` is valid JSON without white space around it.
    fn new(text: &'a str, depth: usize) -> Self {
        let (kind, parts) = split(text, depth);
        let mut children = Vec::with_capacity(parts.len());
        let mut end = 0;
        for (name, value) in parts {
            let start = offset(text, value.get());
            let lead = &text[end..start].trim_start()[1..];
            children.push(Child { lead, name, value: Self::new(value.get(), depth + 1) });
            end = start + value.get().len();
        }
        let is_list = kind == Kind::List;
        let hashes = children.iter().enumerate().map(|(index, child)| {
            let position = is_list.then_some(index);
            hash_of((position, &child.name, child.value.hash))
        });
        let unordered_hashes = children.iter().map(|child| hash_of((&child.name, child.value.unordered_hash)));
        Self {
            hash: combine(kind, text, hashes),
            unordered_hash: combine(kind, text, unordered_hashes),
            text,
            kind,
            children,
            is_unknown: Cell::new(false),
            usage: Cell::new(Usage::Read),
        }
    }

    /// Returns the fields by their names. A list has none.
    pub(super) fn fields(&self) -> BTreeMap<&str, &Self> {
        let fields = self.children.iter().filter(|_| self.kind == Kind::Object);
        fields.map(|field| (&*field.name, &field.value)).collect()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Self> {
        self.children.iter().map(|child| &child.value)
    }

    /// Returns the `unordered_hash` that the value would have without its unknown fields.
    pub(super) fn known_hash(&self) -> u64 {
        let known = self.children.iter().filter(|child| !child.value.is_unknown.get());
        combine(self.kind, self.text, known.map(|child| hash_of((&child.name, child.value.known_hash()))))
    }

    /// Returns the `unordered_hash` that the value would have if only its strings counted.
    pub(super) fn text_hash(&self) -> u64 {
        let children = self.children.iter().map(|child| hash_of((&child.name, child.value.text_hash())));
        combine(self.kind, if self.text.starts_with('"') { self.text } else { "" }, children)
    }

    /// Returns a hash of the unknown fields at any depth, or 0 if there are none.
    pub(super) fn unknown_hash(&self) -> u64 {
        let hashes = self.children.iter().filter_map(|Child { name, value, .. }| {
            let hash = if value.is_unknown.get() { value.hash } else { value.unknown_hash() };
            (hash != 0).then(|| hash_of((name, hash)))
        });
        hashes.fold(0, u64::wrapping_add)
    }

    /// Returns the names of the unknown fields at any depth.
    pub(super) fn unknown_names(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        let mut parents = vec![self];
        while let Some(parent) = parents.pop() {
            names.extend(parent.children.iter().filter(|child| child.value.is_unknown.get()).map(|child| &*child.name));
            parents.extend(parent.values().filter(|value| !value.is_unknown.get()));
        }
        names
    }

    /// Returns the name of an unknown field at any depth.
    pub(super) fn unknown_field(&self) -> Option<&str> {
        self.children.iter().find_map(Child::unknown_field)
    }

    /// Returns this list or object with other children. Each is a lead and a value.
    pub(super) fn with_children(&self, children: &[String]) -> String {
        let (open, rest) = self.text.split_at(1);
        let close = &rest[rest[..rest.len() - 1].trim_end().len()..];
        [open, &children.join(","), close].concat()
    }
}

impl Child<'_> {
    /// Returns the name of this field if it is unknown, or else that of one inside it.
    pub(super) fn unknown_field(&self) -> Option<&str> {
        if self.value.is_unknown.get() { Some(&self.name) } else { self.value.unknown_field() }
    }

    /// Returns the white space before the field or element.
    pub(super) fn indent(&self) -> &str {
        &self.lead[..self.lead.len() - self.lead.trim_start().len()]
    }
}

/// Returns the names and texts of a value's children.
fn split(text: &str, depth: usize) -> (Kind, Vec<(String, &RawValue)>) {
    let is_container = depth < MAX_DEPTH && text.starts_with(['[', '{']);
    // This fails only for a name with a lone surrogate, inside a value that the type skips.
    let split = is_container.then(|| serde_json::Deserializer::from_str(text).deserialize_any(Split).ok());
    split.flatten().unwrap_or((Kind::Scalar, Vec::new()))
}

/// Returns whether the fields that both texts have are in the same order, at any depth. It builds
/// no tree, and does not look into equal parts.
pub(super) fn has_same_order(old: &str, new: &str, depth: usize) -> bool {
    if old == new {
        return true;
    }
    let ((old_kind, old), (new_kind, new)) = (split(old, depth), split(new, depth));
    let recurse = |old: &RawValue, new: &RawValue| has_same_order(old.get(), new.get(), depth + 1);
    if (old_kind, new_kind) != (Kind::Object, Kind::Object) {
        return old.iter().zip(&new).all(|((_, old), (_, new))| recurse(old, new));
    }
    let positions = BTreeMap::from_iter(old.iter().enumerate().map(|(position, (name, _))| (name, position)));
    let common = Vec::from_iter(new.iter().filter_map(|(name, new)| Some((*positions.get(name)?, new))));
    common.is_sorted_by_key(|(position, _)| *position) && common.iter().all(|(at, new)| recurse(old[*at].1, new))
}

/// Returns `text` with each of `parts` replaced. They are disjoint slices of it, in their order.
pub(super) fn replace(text: &str, parts: &[&str], replacement: &str) -> String {
    let mut replaced = String::new();
    let mut end = 0;
    for part in parts {
        let start = offset(text, part);
        replaced.extend([&text[end..start], replacement]);
        end = start + part.len();
    }
    replaced + &text[end..]
}

/// Returns where `part`, a slice of `text`, begins.
fn offset(text: &str, part: &str) -> usize {
    part.as_ptr().addr() - text.as_ptr().addr()
}

pub(super) fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Hashes a value, given the hashes of its children in any order.
fn combine(kind: Kind, text: &str, children: impl Iterator<Item = u64>) -> u64 {
    match kind {
        Kind::Scalar => hash_of((kind, text)),
        Kind::List | Kind::Object => hash_of((kind, children.fold(0, u64::wrapping_add))),
    }
}

/// Splits a list or an object into the names and texts of its children.
struct Split;

impl<'de> Visitor<'de> for Split {
    type Value = (Kind, Vec<(String, &'de RawValue)>);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or an object")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = list.next_element()? {
            elements.push((String::new(), element));
        }
        Ok((Kind::List, elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut fields = Vec::new();
        while let Some(field) = object.next_entry()? {
            fields.push(field);
        }
        Ok((Kind::Object, fields))
    }
}
