//! Decodes DER into the types of `pkcs12` and `cms`, within limits.
//!
//! `der` allocates the length that a value claims before it reads the value, and sorts a set in
//! quadratic time. So the lengths and sets are checked first, without copying.

use der::{AnyRef, Choice, DecodeValue, Reader, SliceReader, Tag, Tagged};

use super::failure::Failure;

/// The deepest nesting. Stores need about ten levels.
const MAX_DEPTH: usize = 32;

/// The most values in a set. The sets of a store are the few attributes of an entry.
const MAX_SET_LEN: usize = 32;

/// Decodes the first value, and ignores what follows it.
pub(super) fn decode<'a, T: Choice<'a> + DecodeValue<'a>>(bytes: &'a [u8]) -> Result<T, Failure> {
    let value = SliceReader::new(bytes)?.decode()?;
    check_limits(value, 0)?;
    Ok(value.decode_as()?)
}

/// Checks that no nested value claims more bytes than exist, and enforces the two limits above.
fn check_limits(value: AnyRef<'_>, depth: usize) -> Result<(), Failure> {
    if !value.tag().is_constructed() {
        return Ok(());
    }
    let mut parts = SliceReader::new(value.value())?;
    let mut count = 0;
    while !parts.is_finished() {
        count += 1;
        if depth == MAX_DEPTH || (value.tag() == Tag::Set && count > MAX_SET_LEN) {
            return Err(Failure::Damaged);
        }
        check_limits(parts.decode()?, depth + 1)?;
    }
    Ok(())
}
