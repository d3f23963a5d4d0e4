//! Converts hex to frames, and checks that records encode to the same bytes.

use bytes::{Bytes, BytesMut};
use zk_proto::{
    record::{RecordType, Value},
    wire::{Decoder, Encoder, split_frame},
};

/// Parses hex digits, in upper or lower case.
pub(super) fn unhex(text: &str) -> Option<Bytes> {
    let digits = text.chars().map(|digit| digit.to_digit(16)).collect::<Option<Vec<_>>>()?;
    let (pairs, []) = digits.as_chunks() else { return None };
    pairs.iter().map(|[high, low]| u8::try_from(high * 16 + low).ok()).collect()
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the contents of the only frame in `bytes`. Errors begin with `hex`, the field of the
/// test vector that holds these bytes.
pub(super) fn only_frame(bytes: &Bytes) -> Result<Bytes, String> {
    let mut input = BytesMut::from(&bytes[..]);
    let frame = split_frame(&mut input, usize::MAX).map_err(|error| format!("hex: {error}"))?;
    let frame = frame.ok_or_else(|| match bytes.first_chunk::<4>() {
        Some(length) => {
            format!("hex: the length is {}, but {} bytes follow", i32::from_be_bytes(*length), bytes.len() - 4)
        }
        None => format!("hex: {} bytes, not even a length", bytes.len()),
    })?;
    if !input.is_empty() {
        return Err(format!("hex: the length is {}, but {} bytes follow", frame.len(), bytes.len() - 4));
    }
    Ok(frame)
}

/// Decodes records one after the other. Returns the remaining bytes too.
pub(super) fn decode(frame: &Bytes, records: &[&RecordType]) -> Result<(Vec<Value>, Bytes), String> {
    let mut input = Decoder::new(frame.clone());
    let values = records
        .iter()
        .map(|record| record.decode(&mut input).map_err(|error| format!("{} does not decode: {error}", record.name)))
        .collect::<Result<_, _>>()?;
    let rest = frame.slice(frame.len() - input.remaining()..);
    Ok((values, rest))
}

/// Encodes the records, and checks that the result is `frame`.
pub(super) fn check_encoding<'a>(
    records: impl IntoIterator<Item = (&'a RecordType, &'a Value)>,
    frame: &[u8],
) -> Result<(), String> {
    let mut out = BytesMut::new();
    for (record, value) in records {
        let mut encoder = Encoder::new(&mut out);
        record.encode(value, &mut encoder).map_err(|error| format!("{} does not encode: {error}", record.name))?;
    }
    if out == frame {
        return Ok(());
    }
    let at = out.iter().zip(frame).take_while(|(ours, theirs)| ours == theirs).count();
    let shown = |bytes: &[u8]| match &bytes[at..] {
        [] => "the end".to_owned(),
        rest => hex(&rest[..rest.len().min(16)]),
    };
    Err(format!("encodes differently from byte {at} on: expected {}, found {}", shown(frame), shown(&out)))
}
