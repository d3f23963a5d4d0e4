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

/// Returns `new` with the unknown fields of `stored`, or `None` if there are none to add.
pub(super) fn keep<T: Serialize + DeserializeOwned>(stored: &str, new: &str) -> Option<String> {
    let known = serde_json::to_string(&serde_json::from_str::<T>(stored).ok()?).ok()?;
    let mut names = BTreeSet::new();
    merge(stored, &known, new, &mut |name, _| {
        names.insert(name.to_owned());
        None
    });
    // The type may read a field that it does not write, such as an alias. A field is unknown only
    // if the type accepts any value for it.
    let are_ignored = |probed: &[String]| {
        [&*known, new].into_iter().all(|text| {
            let text = merge(stored, &known, text, &mut |name, _| has(probed, name).then_some(PROBE));
            serde_json::from_str::<T>(&text).is_ok()
        })
    };
    let unknown = bisect(&Vec::from_iter(names), &are_ignored);
    (!unknown.is_empty()).then(|| merge(stored, &known, new, &mut |name, value| has(&unknown, name).then_some(value)))
}

/// Returns the `names` that pass `test`, in their order. Each test parses the whole value, so this
/// tests many names at once, and splits only a group that fails.
fn bisect(names: &[String], test: &dyn Fn(&[String]) -> bool) -> Vec<String> {
    if names.is_empty() || test(names) {
        return names.to_vec();
    }
    if names.len() == 1 {
        return Vec::new();
    }
    let (left, right) = names.split_at(names.len() / 2);
    [bisect(left, test), bisect(right, test)].concat()
}

fn has(sorted_names: &[String], name: &str) -> bool {
    sorted_names.binary_search_by(|other| other.as_str().cmp(name)).is_ok()
}

/// Gets the name and the value of a field that only `stored` has, and returns the value to add.
type Choose<'a, 'f> = &'f mut dyn FnMut(&str, &'a str) -> Option<&'a str>;

fn merge<'a>(stored: &'a str, known: &str, new: &str, choose: Choose<'a, '_>) -> String {
    if stored == known {
        return new.to_owned();
    }
    let merged = merge_objects(stored, known, new, choose).or_else(|| merge_lists(stored, known, new, choose));
    merged.unwrap_or_else(|| new.to_owned())
}

fn merge_objects<'a>(stored: &'a str, known: &str, new: &str, choose: Choose<'a, '_>) -> Option<String> {
    let (stored, known, new) = (fields(stored)?, fields(known)?, fields(new)?);
    let field = |name: &str, value: &str| format!("{}:{value}", serde_json::Value::from(name));
    let mut merged = Vec::new();
    for (name, value) in in_written_order(&new) {
        merged.push(match (stored.get(name), known.get(name)) {
            (Some(&stored), Some(known)) => field(name, &merge(stored.get(), known.get(), value, choose)),
            _ => field(name, value),
        });
    }
    for (name, value) in in_written_order(&stored) {
        if !known.contains_key(name) && !new.contains_key(name) {
            merged.extend(choose(name, value).map(|value| field(name, value)));
        }
    }
    Some(format!("{{{}}}", merged.join(",")))
}

fn merge_lists<'a>(stored: &'a str, known: &str, new: &str, choose: Choose<'a, '_>) -> Option<String> {
    let (stored, known, new) = (elements(stored)?, elements(known)?, elements(new)?);
    // A set may have changed the order while it was decoded.
    if stored.len() != known.len() || stored.iter().zip(&known).any(|(stored, known)| differ(stored, known)) {
        return None;
    }
    // Find the old position of each unchanged element.
    let mut positions = BTreeMap::<_, VecDeque<_>>::new();
    known.iter().enumerate().for_each(|(index, element)| positions.entry(element).or_default().push_back(index));
    let origins: Vec<_> = new.iter().map(|element| positions.get_mut(element)?.pop_front()).collect();
    // A changed element can only be recognized by its position.
    let is_in_place =
        new.len() == known.len() && origins.iter().enumerate().all(|(index, origin)| origin.unwrap_or(index) == index);
    let merged = new.iter().zip(origins).enumerate().map(|(index, (element, origin))| {
        match origin.or(is_in_place.then_some(index)) {
            Some(origin) => merge(stored[origin], known[origin], element, choose),
            None => (*element).to_owned(),
        }
    });
    Some(format!("[{}]", merged.collect::<Vec<_>>().join(",")))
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
