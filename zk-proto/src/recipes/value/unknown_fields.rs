//! Keeps the JSON fields that a type does not know, when a value is written back.
//!
//! It compares three texts:
//!
//! * `stored`, the data of the node: `{"rate":2,"limit":7}`
//! * `known`, that data decoded and encoded again: `{"rate":2}`
//! * `new`, the changed value: `{"rate":3}`
//!
//! Only `stored` has `limit`, so it is added to `new`. Values are copied as text, so no number is
//! rounded. Unlike serde's own notice of an ignored field, this also works in flattened and tagged
//! types.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;

/// A value that a field with a type rejects.
const PROBE: &str = r#"[{"":[{}]},"",0.5]"#;

/// A field's nesting depth, and its name.
type Field = (usize, String);

/// Returns `new` with the unknown fields of `stored`, or `None` if there are none to add.
pub(super) fn keep<T: Serialize + DeserializeOwned>(stored: &str, new: &str) -> Option<String> {
    let known = serde_json::to_string(&serde_json::from_str::<T>(stored).ok()?).ok()?;
    let mut candidates = BTreeSet::new();
    merge(stored, &known, new, 0, &mut |field, _| {
        candidates.insert(field);
        None
    });
    // The type may read a field that it does not write, such as an alias. A field is unknown only
    // if the type accepts any value for it.
    let are_ignored = |probed: &[Field]| {
        [&*known, new].into_iter().all(|text| {
            let text = merge(stored, &known, text, 0, &mut |field, _| probed.binary_search(&field).ok().map(|_| PROBE));
            serde_json::from_str::<T>(&text).is_ok()
        })
    };
    let unknown = bisect(&Vec::from_iter(candidates), &are_ignored);
    let mut choose = |field, value| unknown.binary_search(&field).ok().map(|_| value);
    (!unknown.is_empty()).then(|| merge(stored, &known, new, 0, &mut choose))
}

/// Returns the `fields` that pass `test`, in their order. Each test parses the whole value, so this
/// tests many fields at once, and splits only a group that fails.
fn bisect(fields: &[Field], test: &dyn Fn(&[Field]) -> bool) -> Vec<Field> {
    if fields.is_empty() || test(fields) {
        return fields.to_vec();
    }
    if fields.len() == 1 {
        return Vec::new();
    }
    let (left, right) = fields.split_at(fields.len() / 2);
    [bisect(left, test), bisect(right, test)].concat()
}

/// Gets a field that only `stored` has, with its value, and returns the value to add.
type Choose<'a, 'f> = &'f mut dyn FnMut(Field, &'a str) -> Option<&'a str>;

fn merge<'a>(stored: &'a str, known: &str, new: &str, depth: usize, choose: Choose<'a, '_>) -> String {
    if stored == known {
        return new.to_owned();
    }
    let merged =
        merge_objects(stored, known, new, depth, choose).or_else(|| merge_lists(stored, known, new, depth, choose));
    merged.unwrap_or_else(|| new.to_owned())
}

fn merge_objects<'a>(stored: &'a str, known: &str, new: &str, depth: usize, choose: Choose<'a, '_>) -> Option<String> {
    let (stored, known, new) = (fields(stored)?, fields(known)?, fields(new)?);
    let field = |name: &str, value: &str| format!("{}:{value}", serde_json::Value::from(name));
    let mut merged = Vec::new();
    for (name, value) in in_written_order(&new) {
        merged.push(match (stored.get(name), known.get(name)) {
            (Some(&stored), Some(known)) => field(name, &merge(stored.get(), known.get(), value, depth + 1, choose)),
            _ => field(name, value),
        });
    }
    for (name, value) in in_written_order(&stored) {
        if !known.contains_key(name) && !new.contains_key(name) {
            merged.extend(choose((depth, name.to_owned()), value).map(|value| field(name, value)));
        }
    }
    Some(format!("{{{}}}", merged.join(",")))
}

fn merge_lists<'a>(stored: &'a str, known: &str, new: &str, depth: usize, choose: Choose<'a, '_>) -> Option<String> {
    let (stored, known, new) = (elements(stored)?, elements(known)?, elements(new)?);
    // A set may have changed the order while it was decoded.
    if stored.len() != known.len() || stored.iter().zip(&known).any(|(stored, known)| differ(stored, known)) {
        return None;
    }
    let merged = new.iter().zip(origins(&known, &new)).map(|(element, origin)| match origin {
        Some(origin) => merge(stored[origin], known[origin], element, depth + 1, choose),
        None => (*element).to_owned(),
    });
    Some(format!("[{}]", merged.collect::<Vec<_>>().join(",")))
}

/// Returns the old position of each new element, if it can be recognized. A wrong guess would give
/// an element the fields of another, which is worse than losing them.
fn origins(old: &[&str], new: &[&str]) -> Vec<Option<usize>> {
    let mut positions = BTreeMap::<_, VecDeque<_>>::new();
    old.iter().enumerate().for_each(|(index, element)| positions.entry(sorted(element)).or_default().push_back(index));
    let mut origins: Vec<_> = new.iter().map(|element| positions.get_mut(&sorted(element))?.pop_front()).collect();
    let mut unmatched: BTreeSet<usize> = positions.into_values().flatten().collect();

    let old_keys = unique_keys(old);
    for (key, index) in unique_keys(new) {
        if origins[index].is_none() {
            origins[index] = old_keys.get(&key).and_then(|origin| unmatched.take(origin));
        }
    }

    // The first field itself may have been edited.
    let mut changed = origins.iter().enumerate().filter(|(index, origin)| **origin != Some(*index));
    if let (Some((index, None)), None) = (changed.next(), changed.next())
        && old.len() == new.len()
        && differ_in_one_field(old[index], new[index])
    {
        origins[index] = Some(index);
    }
    origins
}

/// Returns the element's text with sorted fields, because a `HashMap` writes them in any order.
fn sorted(element: &str) -> String {
    let Ok(mut value) = serde_json::from_str::<serde_json::Value>(element) else { return element.to_owned() };
    value.sort_all_objects();
    value.to_string()
}

/// Returns the position of each element by its [`key`], unless several elements share that.
fn unique_keys(elements: &[&str]) -> BTreeMap<String, usize> {
    let mut positions = BTreeMap::new();
    for (index, key) in elements.iter().enumerate().filter_map(|(index, element)| Some((index, key(element)?))) {
        positions.entry(key).and_modify(|position| *position = None).or_insert(Some(index));
    }
    positions.into_iter().filter_map(|(key, position)| Some((key, position?))).collect()
}

/// Returns the first field of an element, if that is a string or a number, as a name or an id is.
fn key(element: &str) -> Option<String> {
    let Some(fields) = fields(element) else {
        return element.starts_with(|first: char| matches!(first, '"' | '-' | '0'..='9')).then(|| element.to_owned());
    };
    let (name, value) = *in_written_order(&fields).first()?;
    Some(format!("{name:?}:{}", key(value)?))
}

fn differ_in_one_field(old: &str, new: &str) -> bool {
    // A nested list recognizes its own elements.
    let (Some(old), Some(new)) = (fields(old), fields(new)) else { return true };
    let text = |fields: &BTreeMap<String, &RawValue>, name| fields.get(name).map(|value| sorted(value.get()));
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    names.into_iter().filter(|name| text(&old, *name) != text(&new, *name)).count() == 1
}

/// Returns whether two objects have different strings or numbers in a field that both have.
fn differ(stored: &str, known: &str) -> bool {
    let (Some(stored), Some(known)) = (fields(stored), fields(known)) else { return false };
    let string = |text| serde_json::from_str::<String>(text).ok();
    let number = |text| serde_json::from_str::<f64>(text).ok();
    let mut common = stored.iter().filter_map(|(name, value)| Some((value.get(), known.get(name)?.get())));
    common.any(|(stored, known)| string(stored) != string(known) || number(stored) != number(known))
}

fn fields(text: &str) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(text).ok()
}

fn in_written_order<'m, 'a>(fields: &'m BTreeMap<String, &'a RawValue>) -> Vec<(&'m str, &'a str)> {
    let mut fields: Vec<_> = fields.iter().map(|(name, &value)| (&**name, value.get())).collect();
    // All values are slices of one text.
    fields.sort_by_key(|(_, value)| value.as_ptr());
    fields
}

fn elements(text: &str) -> Option<Vec<&str>> {
    Some(serde_json::from_str::<Vec<&RawValue>>(text).ok()?.into_iter().map(RawValue::get).collect())
}
