//! Applies the difference between `known` and `new` to `stored`. The module `rewrite`
//! defines these three, and checks the result.
//!
//! An unknown field never leaves the text of its object. That object is identified by its key or,
//! in a list, by its unchanged value. Where neither identifies it, the patch fails.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{
    CodecError,
    tree::{Child, Kind, Node, Usage},
};

/// How to find the stored text of a value that the type writes under another name, or at another
/// position. A field is *respelled* if the type reads it, but does not write it under that name: an
/// alias, a map key such as `0:0:0:0:0:0:0:1`, or a `null` that it skips.
///
/// Each strategy keeps less of the stored text than the one before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Strategy {
    /// Expects names and positions to be as the type writes them.
    Literal,
    /// Pairs respelled fields and the elements of sets by their values.
    Paired,
    /// Replaces the respelled fields beside a changed one, and the elements that have no pair.
    Respell,
    /// Also writes all fields of each changed object, because another variant has other defaults.
    Complete,
}

impl Strategy {
    pub(super) const ALL: [Self; 4] = [Self::Literal, Self::Paired, Self::Respell, Self::Complete];
}

/// An unknown field that a change would lose, or give to another object.
pub(super) struct Uncertain<'a> {
    field: &'a str,
    change: &'static str,
}

impl<'a> Uncertain<'a> {
    pub(super) fn other_value(field: &'a str) -> Self {
        Self { field, change: "cannot be stored together with it" }
    }
}

impl From<Uncertain<'_>> for CodecError {
    fn from(Uncertain { field, change }: Uncertain<'_>) -> Self {
        Self::new(format!(
            "the stored JSON has the field {field:?}, which this program does not know, and the new value {change}; \
             add the field to the type, remove the old object in a write of its own, or discard all unknown fields \
             with `set` or `publish`"
        ))
    }
}

/// Fails if there is an unknown `field`.
fn refuse<'a>(field: Option<&'a str>, change: &'static str) -> Result<(), Uncertain<'a>> {
    field.map_or(Ok(()), |field| Err(Uncertain { field, change }))
}

const REPLACES_OBJECT: &str = "replaces the object that has it";

type Ref<'a> = &'a Node<'a>;

/// The text to store.
pub(super) struct Patched {
    pub(super) text: String,
    /// Whether a changed object has kept a respelled field, which its new variant may not know.
    pub(super) may_have_leftover: bool,
}

pub(super) fn apply<'a>(
    strategy: Strategy,
    stored: Ref<'a>,
    known: Ref<'a>,
    new: Ref<'a>,
) -> Result<Patched, Uncertain<'a>> {
    let mut patch = Patch { strategy, moves: BTreeMap::new(), may_have_leftover: false };
    let text = patch.value(stored, known, new)?;
    refuse(
        patch.moves.values().find_map(Move::field_at_stake),
        "moves an object, or gives one the old value of another",
    )?;
    Ok(Patched { text, may_have_leftover: patch.may_have_leftover })
}

struct Patch<'a> {
    strategy: Strategy,
    /// By the `unordered_hash` of the known value.
    moves: BTreeMap<u64, Move<'a>>,
    may_have_leftover: bool,
}

/// The places that one list or object has left or reached. If there are both, it may have moved.
#[derive(Default)]
struct Move<'a> {
    has_left: bool,
    has_arrived: bool,
    /// An unknown field at each place, by the hash of all its unknown fields.
    unknown: BTreeMap<u64, Option<&'a str>>,
}

impl<'a> Move<'a> {
    /// Returns a field that would be lost, or be given to another object, if this is a move.
    fn field_at_stake(&self) -> Option<&'a str> {
        let is_uncertain = self.has_left && self.has_arrived && self.unknown.len() > 1;
        self.unknown.values().find_map(|field| field.filter(|_| is_uncertain))
    }
}

impl<'a> Patch<'a> {
    fn value(&mut self, stored: Ref<'a>, known: Ref<'a>, new: Ref<'a>) -> Result<String, Uncertain<'a>> {
        if known.hash == new.hash {
            return Ok(stored.text.to_owned());
        }
        match (stored.kind, known.kind, new.kind) {
            (Kind::Object, Kind::Object, Kind::Object) => {
                // This is an edit, unless the new value has left another place. Counters and flags
                // often get another object's old value by chance, so they are no sign of that.
                if known.text_hash() != new.text_hash() {
                    self.remove(stored, known);
                    self.note_place(new, Some(stored)).has_arrived = true;
                }
                return self.object(stored, known, new);
            }
            (Kind::List, Kind::List, Kind::List) => return self.list(stored, known, new),
            // The type converts what it reads, so this may be an edit of the stored object.
            _ if stored.kind != known.kind && new.text != "null" => refuse(stored.unknown_field(), REPLACES_OBJECT)?,
            _ => self.remove(stored, known),
        }
        Ok(self.add(new).to_owned())
    }

    /// `stored` is the text that the place has, or `None` for a new place.
    fn note_place(&mut self, value: Ref<'a>, stored: Option<Ref<'a>>) -> &mut Move<'a> {
        let places = self.moves.entry(value.unordered_hash).or_default();
        places.unknown.insert(stored.map_or(0, Node::unknown_hash), stored.and_then(Node::unknown_field));
        places
    }

    fn remove(&mut self, stored: Ref<'a>, known: Ref<'a>) {
        if stored.kind != Kind::Scalar {
            self.note_place(known, Some(stored)).has_left = true;
        }
    }

    fn add(&mut self, new: Ref<'a>) -> &'a str {
        if new.kind != Kind::Scalar {
            self.note_place(new, None).has_arrived = true;
        }
        for value in new.values() {
            self.add(value);
        }
        new.text
    }

    fn object(&mut self, stored: Ref<'a>, known: Ref<'a>, new: Ref<'a>) -> Result<String, Uncertain<'a>> {
        let fields = Fields { known: known.fields(), new: new.fields() };
        if fields.has_lost_name() && fields.has_gained_name() {
            let unknown = stored.children.iter().find(|field| field.value.is_unknown.get());
            refuse(unknown.map(|field| &*field.name), "gives its object other fields, as another variant has")?;
        }
        let spelling = Spelling::new(self.strategy, stored, &fields);

        let mut children = Vec::new();
        let mut written = BTreeSet::new();
        let mut first_respelled = None;
        for field in &stored.children {
            let name = spelling.aliases.get(&*field.name).copied().unwrap_or(&field.name);
            written.insert(name);
            let value = match (fields.known.get(name), fields.new.get(name)) {
                // The type computes this field, and never reads it.
                (Some(_), Some(new)) if field.value.usage.get() == Usage::Ignored => new.text.to_owned(),
                (Some(known), Some(new)) => self.value(&field.value, known, new)?,
                (Some(known), None) => {
                    self.remove(&field.value, known);
                    continue;
                }
                (None, Some(new)) => {
                    refuse(field.unknown_field(), "overwrites it")?;
                    self.add(new).to_owned()
                }
                (None, None) if field.value.is_unknown.get() => field.value.text.to_owned(),
                (None, None) if spelling.is_replaced => {
                    refuse(field.unknown_field(), REPLACES_OBJECT)?;
                    continue;
                }
                (None, None) => {
                    first_respelled.get_or_insert(children.len());
                    field.value.text.to_owned()
                }
            };
            children.push([field.lead, &value].concat());
        }

        self.may_have_leftover |= first_respelled.is_some();

        let indent = stored.children.last().map_or("", Child::indent);
        let is_due = |name: &str| !written.contains(name) && (spelling.is_replaced || fields.is_changed(name));
        let additions = new.children.iter().filter(|field| is_due(&field.name));
        // If a map has a key twice, the last one counts. So a second spelling must come first: then
        // the text does not decode to the new value, and the next strategy is tried.
        let position = first_respelled.filter(|_| spelling.may_be_affected).unwrap_or(children.len());
        children.splice(position..position, additions.map(|new| [indent, new.lead, self.add(&new.value)].concat()));
        Ok(stored.with_children(&children))
    }

    fn list(&mut self, stored: Ref<'a>, known: Ref<'a>, new: Ref<'a>) -> Result<String, Uncertain<'a>> {
        let (origins, is_set) = self.stored_positions(stored, known);
        let mut matches = vec![None; new.children.len()];
        pair(&mut matches, new.values().map(|new| new.hash), known.values().map(|known| known.hash));
        // An unchanged element may contain a `HashSet`, which has another order each time.
        pair(&mut matches, unordered_hashes(new), unordered_hashes(known));

        let mut old = Vec::from_iter(stored.values().map(|stored| OldElement { stored, known: None, is_kept: false }));
        for (origin, known) in origins.iter().zip(known.values()) {
            if let Some(origin) = *origin {
                old[origin].known = Some(known);
            }
        }
        // Each new element's text, and its stored position.
        let mut elements = Vec::new();
        for (new, matched) in new.values().zip(matches) {
            let Some((matched, origin)) = matched.and_then(|matched| Some((matched, origins[matched]?))) else {
                elements.push((self.add(new).to_owned(), None));
                continue;
            };
            old[origin].is_kept = true;
            elements.push((self.value(old[origin].stored, &known.children[matched].value, new)?, Some(origin)));
        }

        let has_new_element = elements.iter().any(|(_, origin)| origin.is_none());
        for element in old.iter().filter(|element| !element.is_kept) {
            if has_new_element {
                refuse(element.stored.unknown_field(), "changes or replaces the list element that has it")?;
            }
            self.remove(element.stored, element.known.unwrap_or(element.stored));
        }
        refuse(field_of_equal_elements(&old), "removes one of several list elements that are equal without it")?;

        if is_set {
            elements.sort_by_key(|(_, origin)| origin.unwrap_or(usize::MAX));
        }
        let indent = |index: usize| stored.children.get(index).or(stored.children.last()).map_or("", Child::indent);
        let children = elements.iter().enumerate().map(|(index, (text, _))| [indent(index), text].concat());
        Ok(stored.with_children(&Vec::from_iter(children)))
    }

    /// Returns the stored position of each known element, and whether the type certainly ignores
    /// the stored order.
    fn stored_positions(&self, stored: Ref<'a>, known: Ref<'a>) -> (Vec<Option<usize>>, bool) {
        let has_same_length = stored.children.len() == known.children.len();
        let same_positions = Vec::from_iter((0..known.children.len()).map(Some));
        let mut origins = vec![None; known.children.len()];
        pair(&mut origins, unordered_hashes(known), stored.values().map(Node::known_hash));
        if has_same_length && origins.iter().all(Option::is_some) {
            let is_set = origins != same_positions;
            return (origins, is_set);
        }
        match self.strategy {
            Strategy::Literal if has_same_length => return (same_positions, false),
            // Pairs the rest in their order.
            Strategy::Literal | Strategy::Paired => {
                pair(&mut origins, known.values().map(|_| 0), stored.values().map(|_| 0));
            }
            Strategy::Respell | Strategy::Complete => {}
        }
        (origins, false)
    }
}

/// The fields of an object before and after the program's change.
struct Fields<'a> {
    known: BTreeMap<&'a str, Ref<'a>>,
    new: BTreeMap<&'a str, Ref<'a>>,
}

impl Fields<'_> {
    fn has_lost_name(&self) -> bool {
        self.known.keys().any(|name| !self.new.contains_key(name))
    }

    fn has_gained_name(&self) -> bool {
        self.new.keys().any(|name| !self.known.contains_key(name))
    }

    fn is_changed(&self, name: &str) -> bool {
        self.known.get(name).map(|known| known.hash) != self.new.get(name).map(|new| new.hash)
    }

    fn has_same_elements(&self, name: &str) -> bool {
        self.known.get(name).map(|known| known.unordered_hash) == self.new.get(name).map(|new| new.unordered_hash)
    }
}

/// What happens to the respelled fields of one object.
struct Spelling<'a> {
    /// The names that the type writes, by the stored ones.
    aliases: BTreeMap<&'a str, &'a str>,
    /// Whether the program has changed a field that may be stored under another name.
    may_be_affected: bool,
    /// Whether they are dropped, and all fields of the new value are written instead.
    is_replaced: bool,
}

impl<'a> Spelling<'a> {
    fn new(strategy: Strategy, stored: Ref<'a>, fields: &Fields<'a>) -> Self {
        let is_written = |name: &str| fields.known.contains_key(name) || fields.new.contains_key(name);
        let is_respelled = |field: &&Child<'_>| !field.value.is_unknown.get() && !is_written(&field.name);
        let respelled = Vec::from_iter(stored.children.iter().filter(is_respelled));
        let stored = stored.fields();
        // Each of these is respelled, or has had its default.
        let absent = fields.known.iter().map(|(name, value)| (*name, *value));
        let changed = Vec::from_iter(absent.filter(|(name, _)| !stored.contains_key(name) && fields.is_changed(name)));
        let may_be_affected = !respelled.is_empty() && !changed.is_empty();

        // The check of the result ignores the order of elements, so it would miss a lost reordering.
        let reordered = BTreeSet::from_iter(
            changed.iter().map(|(name, _)| *name).filter(|name| may_be_affected && fields.has_same_elements(name)),
        );
        let wants_pairs = strategy == Strategy::Paired || (strategy == Strategy::Literal && !reordered.is_empty());
        let aliases = if wants_pairs { pair_names(&respelled, &changed) } else { BTreeMap::new() };
        let has_unpaired_reordering =
            aliases.values().filter(|name| reordered.contains(*name)).count() < reordered.len();

        let (has_lost, has_gained) = (fields.has_lost_name(), fields.has_gained_name());
        let is_replaced = match strategy {
            Strategy::Literal | Strategy::Paired => has_unpaired_reordering,
            Strategy::Respell => {
                may_be_affected || (has_lost && has_gained) || ((has_lost || has_gained) && !respelled.is_empty())
            }
            Strategy::Complete => true,
        };
        Self { aliases, may_be_affected, is_replaced }
    }
}

/// Pairs each changed field with the only respelled one that has its old value. If one of each is
/// left, they are a pair too.
fn pair_names<'a>(respelled: &[&'a Child<'a>], changed: &[(&'a str, Ref<'a>)]) -> BTreeMap<&'a str, &'a str> {
    let mut by_value = BTreeMap::<u64, Vec<&str>>::new();
    for field in respelled {
        by_value.entry(field.value.known_hash()).or_default().push(&field.name);
    }
    let mut aliases = BTreeMap::new();
    let mut unpaired = Vec::new();
    for &(name, known) in changed {
        match by_value.get_mut(&known.unordered_hash) {
            Some(names) if names.len() == 1 => _ = aliases.insert(names.remove(0), name),
            _ => unpaired.push(name),
        }
    }
    if let (&[stored], &[name]) = (&*Vec::from_iter(by_value.into_values().flatten()), &*unpaired) {
        aliases.insert(stored, name);
    }
    aliases
}

/// An element of a stored list.
struct OldElement<'a> {
    stored: Ref<'a>,
    /// `None` if it has no pair.
    known: Option<Ref<'a>>,
    is_kept: bool,
}

/// Returns an unknown field that tells equal elements apart, if only some of them are kept. The new
/// value does not show which ones the program has removed.
fn field_of_equal_elements<'a>(elements: &[OldElement<'a>]) -> Option<&'a str> {
    let mut by_value = BTreeMap::<u64, Vec<_>>::new();
    for element in elements {
        let value = element.known.map_or_else(|| element.stored.known_hash(), |known| known.unordered_hash);
        by_value.entry(value).or_default().push(element);
    }
    by_value.into_values().find_map(|equal| {
        let is_partly_kept = equal.iter().any(|element| element.is_kept != equal[0].is_kept);
        let is_distinct = equal.iter().any(|element| element.stored.hash != equal[0].stored.hash);
        equal.iter().filter(|_| is_partly_kept && is_distinct).find_map(|element| element.stored.unknown_field())
    })
}

fn unordered_hashes(list: Ref<'_>) -> impl Iterator<Item = u64> {
    list.values().map(|element| element.unordered_hash)
}

/// Fills each gap in `positions` with the first unused position at which `offered` has the `wanted`
/// key.
fn pair(positions: &mut [Option<usize>], wanted: impl Iterator<Item = u64>, offered: impl Iterator<Item = u64>) {
    let used = BTreeSet::from_iter(positions.iter().flatten().copied());
    let mut unused = BTreeMap::<u64, VecDeque<usize>>::new();
    for (position, key) in offered.enumerate().filter(|(position, _)| !used.contains(position)) {
        unused.entry(key).or_default().push_back(position);
    }
    for (position, key) in positions.iter_mut().zip(wanted).filter(|(position, _)| position.is_none()) {
        *position = unused.get_mut(&key).and_then(VecDeque::pop_front);
    }
}
