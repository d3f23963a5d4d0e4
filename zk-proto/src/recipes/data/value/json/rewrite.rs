//! Writes a changed value into the text that it was read from.
//!
//! This compares three texts:
//!
//! * `stored`, the data of the node: `{"rate":2, "limit":7}`
//! * `known`, that data decoded and encoded again: `{"rate":2,"burst":0}`
//! * `new`, the changed value: `{"rate":3,"burst":0}`
//!
//! What differs between `known` and `new` is the program's change. A [patch](super::patch) applies
//! it to `stored`: `{"rate":3, "limit":7}`. The result counts only if it decodes to the new value.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Error;

use super::{
    CodecError,
    patch::{self, Patched, Strategy, Uncertain},
    redacted_error,
    tree::{self, Node, Usage},
    unknown_fields,
    usage::Recorder,
};

/// Returns the text to store in place of `stored`, for the value that encodes as `new`.
pub(super) fn rewrite<T: Serialize + DeserializeOwned>(stored: &str, new: &str) -> Result<String, CodecError> {
    let recode = |text: &str| serde_json::to_string(&serde_json::from_str::<T>(text)?);
    rewrite_with(stored, new, &recode, &|recorder| T::deserialize(recorder).is_ok())
}

/// Not generic, so that it is compiled once. `recode` decodes a text, and encodes it again.
fn rewrite_with(
    stored_text: &str,
    new_text: &str,
    recode: &dyn Fn(&str) -> Result<String, Error>,
    record_usage: &dyn Fn(Recorder<'_>) -> bool,
) -> Result<String, CodecError> {
    // The value cannot have been computed from data that the type rejects.
    let Ok(known_text) = recode(stored_text) else { return Ok(new_text.to_owned()) };
    // The usual case: the type has written the text, so it has nothing to keep but the order of a
    // `HashMap`.
    if known_text == stored_text.trim() && tree::has_same_order(&known_text, new_text, 0) {
        return Ok(tree::replace(stored_text, &[stored_text.trim()], new_text));
    }
    let stored = Node::parse(stored_text).map_err(redacted_error)?;
    let known = Node::parse(&known_text).map_err(redacted_error)?;
    let new = Node::parse(new_text).map_err(redacted_error)?;
    let decoded_hash = |text: &str| Node::parse(&recode(text)?).map(|value| value.unordered_hash);

    let mark_unknown_fields = |stored: &Node<'_>, known: &Node<'_>| {
        if !record_usage(Recorder(stored)) {
            // Leaves every field to the probes.
            stored.usage.set(Usage::Buffered);
        }
        unknown_fields::mark(stored, known, &|text| decoded_hash(text).is_ok_and(|hash| hash == known.unordered_hash));
    };
    mark_unknown_fields(&stored, &known);
    // A field of the old variant would be unknown to the new one, and block the next change.
    let has_leftover = |text: &str| {
        Node::parse(text).is_ok_and(|patched| {
            mark_unknown_fields(&patched, &new);
            !patched.unknown_names().is_subset(&stored.unknown_names())
        })
    };

    // A type may change a value as it reads it, for example by trimming a string.
    let is_new_value = |hash| hash == new.unordered_hash || decoded_hash(new_text).is_ok_and(|new| hash == new);
    let mut uncertain = None;
    for strategy in Strategy::ALL {
        match patch::apply(strategy, &stored, &known, &new) {
            Ok(Patched { text, may_have_leftover })
                if decoded_hash(&text).is_ok_and(is_new_value) && !(may_have_leftover && has_leftover(&text)) =>
            {
                return Ok(tree::replace(stored_text, &[stored.text], &text));
            }
            Ok(_) => {}
            Err(why) => uncertain = uncertain.or(Some(why)),
        }
    }
    recode(new_text).map_err(|error| redacted_error(error).for_written_value())?;
    match uncertain.or_else(|| stored.unknown_field().map(Uncertain::other_value)) {
        Some(why) => Err(why.into()),
        None => Ok(new_text.to_owned()),
    }
}
