//! Properties of the Jute codec, checked on every captured record and on mutations of it: round
//! trips, no panics, and bounded allocation.

use std::{
    assert_matches,
    borrow::Borrow,
    fmt::Debug,
    hash::{BuildHasher, RandomState},
    panic,
};

use allocation_counter::measure;
use bytes::{Bytes, BytesMut};
use zk_proto::{
    record::{Acl, CreateRequest, ExistsRequest, GetChildrenResponse, MultiResponse, RecordType, Value, record_type},
    request::Children,
    wire::{DecodeError, DecodeErrorKind, Decoder, Encoder, Jute, Text, reserve_frame, split_frame},
};
use zk_testing::size::sized;

use crate::samples::{Sample, encode, frames, samples};

/// Replaces one field at a time with extreme values, and checks that encoding and decoding returns
/// the same record. Skips only numbers that are too large for a 32-bit field.
#[test]
fn every_record_round_trips_with_extreme_values_in_each_field() {
    let mut tried = 0;
    for sample in samples() {
        for position in changeable_positions(&sample) {
            for value in replacements(value_at(&sample.value, &position)) {
                let mut changed = sample.value.clone();
                *value_at_mut(&mut changed, &position) = value;
                if is_encodable(&sample, &changed, &position) {
                    assert_roundtrip(sample.record, &changed);
                    tried += 1;
                }
            }
        }
    }
    // A rough minimum, so that the test cannot pass by skipping nearly everything.
    assert!(tried > 10_000, "{tried} values");
}

/// A multi ends with a header whose `done` flag is set. Without that marker, or with two, encoding
/// must fail and write nothing.
#[test]
fn a_multi_needs_exactly_one_end_marker() {
    let entry = |done| {
        let header = [("type", Value::Number(-1)), ("done", Value::Boolean(done)), ("err", Value::Number(-1))];
        Value::Record(vec![("header", Value::Record(header.into()))])
    };
    let multi = record_type("MultiRequest").unwrap();
    for (done_flags, is_valid) in [(&[true][..], true), (&[false], false), (&[true, true], false), (&[], false)] {
        let entries = Value::Vector(done_flags.iter().copied().map(entry).collect());
        let mut out = BytesMut::new();

        let encoded = multi.encode(&Value::Record(vec![("entries", entries)]), &mut Encoder::new(&mut out));

        assert_eq!(encoded.is_ok(), is_valid, "{done_flags:?}");
        assert_eq!(out.is_empty(), !is_valid, "{done_flags:?}");
    }
}

#[test]
fn a_truncation_error_names_the_record_and_offset() {
    for sample in samples() {
        for len in 0..sample.bytes.len() {
            match decode(sample.record, &sample.bytes.slice(..len)) {
                Err(error) => {
                    assert!(error.at <= len, "{sample:?} cut at {len}: {error}");
                    assert_ne!(error.record, "", "{sample:?} cut at {len}: {error}");
                }
                // A cut may succeed only if it removes the optional last byte, `readOnly`.
                Ok(value) => {
                    assert!(value.get("readOnly").is_none() && sample.value.get("readOnly").is_some());
                    assert_eq!(len, sample.bytes.len() - 1);
                }
            }
        }
    }
}

#[test]
fn a_corrupted_byte_causes_no_panic_or_excessive_allocation() {
    for sample in samples() {
        let mut bytes = sample.bytes.to_vec();
        for at in (0..bytes.len()).step_by(sized(7, 1)) {
            let original = bytes[at];
            // Flip each single bit, and then all eight. The fuzz targets `decode_request` and
            // `decode_reply` try other changes.
            for change in [1, 2, 4, 8, 16, 32, 64, 128, u8::MAX] {
                bytes[at] = original ^ change;
                assert_decodes_safely(&sample, &Bytes::copy_from_slice(&bytes));
            }
            bytes[at] = original;
        }
    }
}

/// Writes a huge or negative number at every offset, and so hits every length field. A decoder that
/// allocated by the claimed length would exceed the limit in `assert_decodes_safely`.
#[test]
fn a_corrupted_length_causes_no_excessive_allocation() {
    for sample in samples() {
        for at in 0..sample.bytes.len().saturating_sub(3) {
            for claimed_length in [i32::MAX, 0x00FF_FFFF, 0x0001_0000, i32::MIN, -2, -1] {
                let mut bytes = sample.bytes.to_vec();
                bytes[at..at + 4].copy_from_slice(&claimed_length.to_be_bytes());
                assert_decodes_safely(&sample, &Bytes::from(bytes));
            }
        }
    }
}

#[test]
fn a_count_beyond_the_frame_fails_before_anything_is_allocated() {
    for rest in [0, 3, 400] {
        let bytes = Bytes::from([&i32::MAX.to_be_bytes()[..], &vec![0; rest]].concat());
        let count_error = |min_item_bytes| DecodeErrorKind::CountBeyondFrame {
            claimed: 0x7FFF_FFFF,
            possible: rest / min_item_bytes,
        };

        // An ACL entry takes at least 12 bytes, and a string at least 4.
        assert_eq!(error_without_allocation::<Option<Vec<Acl>>>(&bytes), count_error(12));
        assert_eq!(error_without_allocation::<Option<Vec<Option<Text>>>>(&bytes), count_error(4));
        assert_eq!(error_without_allocation::<GetChildrenResponse>(&bytes), count_error(4));
        // Strings and buffers begin with a length in bytes instead of an item count.
        assert_matches!(error_without_allocation::<Option<Text>>(&bytes), DecodeErrorKind::Truncated { .. });
        assert_matches!(error_without_allocation::<Option<Bytes>>(&bytes), DecodeErrorKind::Truncated { .. });
    }
}

/// The decoder accepts an item count if that many items could fit in the frame. Memory must then
/// stay proportional to the frame size, whether or not decoding succeeds.
#[test]
fn memory_for_many_tiny_items_is_proportional_to_the_frame_size() {
    const LEN: usize = 1 << 20;
    let list_frame = |prefix: &[u8], count: usize, item: &[u8]| {
        let count = i32::try_from(count).unwrap().to_be_bytes();
        Bytes::from([prefix, &count, &item.repeat(LEN / item.len())].concat())
    };
    // Each frame is full of the smallest possible items. A null string is the 4-byte length -1.
    let nulls = list_frame(&[], LEN / 4, &[0xFF; 4]);
    // An ACL entry has 4 bytes of permissions and two null strings.
    let null_path_and_data = [0xFF; 8];
    let acl = list_frame(&null_path_and_data, LEN / 12, &[0xFF; 12]);
    // The result of a `delete` is only its 9-byte header: opcode 2, `done` false, and error 0.
    let results = Bytes::from([0, 0, 0, 2, 0, 0, 0, 0, 0].repeat(LEN / 9));

    for (name, peak) in [
        ("GetChildrenResponse", peak_bytes_decoding::<GetChildrenResponse>(&nulls)),
        ("CreateRequest", peak_bytes_decoding::<CreateRequest>(&acl)),
        ("MultiResponse", peak_bytes_decoding::<MultiResponse>(&results)),
    ] {
        // A loose bound: a decoded item is a struct, many times larger than its shortest encoding.
        assert!(peak < 64 * LEN as u64, "{name}: {} times the frame", peak / LEN as u64);
    }
}

#[test]
fn a_length_below_minus_one_is_malformed() {
    for length in [-2, i32::MIN] {
        let bytes = Bytes::from([&length.to_be_bytes()[..], &[0; 100]].concat());
        let negative = DecodeErrorKind::NegativeLength(length);

        assert_eq!(error_without_allocation::<Option<Text>>(&bytes), negative);
        assert_eq!(error_without_allocation::<Option<Bytes>>(&bytes), negative);
        assert_eq!(error_without_allocation::<Option<Vec<Acl>>>(&bytes), negative);
    }
}

#[test]
fn a_boolean_is_true_unless_it_is_0() {
    for (byte, watch) in [(0, false), (1, true), (2, true), (0x80, true), (0xFF, true)] {
        // A null path (length -1), and then the watch flag.
        let request = from_bytes::<ExistsRequest>(&Bytes::from([&[0xFF; 4][..], &[byte]].concat()));
        assert_eq!(request, ExistsRequest { path: None, watch });
        assert_eq!(to_bytes(&request)[4], u8::from(watch));
    }
}

/// A map with `Text` keys relies on this to find an entry by a `&str`.
#[test]
fn a_text_compares_and_hashes_like_its_str_whatever_its_encoding() {
    let from_wire = |raw| Text::from_wire(Bytes::from_static(raw));
    let texts = [
        (Text::default(), ""),
        (Text::from("a"), "a"),
        (Text::from("\u{FFFD}"), "\u{FFFD}"),
        (Text::from("\u{1F600}"), "\u{1F600}"),
        // By their bytes, these two would sort in the opposite order: invalid UTF-8, and CESU-8.
        (from_wire(&b"\xFF"[..]), "\u{FFFD}"),
        (from_wire(&b"\xED\xA0\xBD\xED\xB8\x80"[..]), "\u{1F600}"),
    ];
    let hasher = RandomState::new();
    for (text, string) in &texts {
        assert_eq!(<Text as Borrow<str>>::borrow(text), *string);
        assert_eq!(<Text as AsRef<str>>::as_ref(text), *string);
        assert_eq!(hasher.hash_one(text), hasher.hash_one(string), "{text:?}");
        for (other_text, other_string) in &texts {
            assert_eq!(text == other_text, string == other_string, "{text:?}, {other_text:?}");
            assert_eq!(text.cmp(other_text), string.cmp(other_string), "{text:?}, {other_text:?}");
            assert_eq!(text.partial_cmp(other_text), Some(string.cmp(other_string)), "{text:?}, {other_text:?}");
        }
    }
}

#[test]
fn a_child_list_is_searched_and_compared_by_whole_names() {
    let children = Children::from_iter(["lock-1", "lock-22"]);

    assert!(children.contains("lock-1") && children.contains("lock-22"));
    assert!(!children.contains("lock-2") && !children.contains(""));
    assert_eq!(children, Children::from_iter(["lock-1", "lock-22"]));
    assert_ne!(children, Children::from_iter(["lock-22", "lock-1"]));
    assert_ne!(children, Children::from_iter(["lock-1l", "ock-22"]));
}

#[test]
fn trailing_bytes_are_not_consumed() {
    for sample in samples() {
        // A connect record without `readOnly` would read the next byte as that flag.
        let lacks_optional_flag = sample.record.name.starts_with("Connect") && sample.value.get("readOnly").is_none();
        if lacks_optional_flag {
            continue;
        }
        let mut input = Decoder::new(Bytes::from([&sample.bytes[..], b"\xFF\xFE\xFD"].concat()));
        assert_eq!(sample.record.decode(&mut input).as_ref(), Ok(&sample.value), "{}", sample.vector);
        assert_eq!(input.remaining(), 3, "{}", sample.vector);
    }
}

#[test]
fn frames_are_split_correctly_from_pieces_of_any_size() {
    let frames: Vec<Bytes> = frames().into_iter().map(|frame| frame.body).collect();
    let longest = frames.iter().map(Bytes::len).max().unwrap();
    let stream: Vec<u8> = frames.iter().flat_map(|frame| [&len_field(frame)[..], frame].concat()).collect();

    for piece in [1, 2, 3, 5, 7, 16, 1000, stream.len()] {
        let mut input = BytesMut::new();
        let mut found = Vec::new();
        for bytes in stream.chunks(piece) {
            input.extend_from_slice(bytes);
            while let Some(frame) = split_frame(&mut input, longest).unwrap() {
                found.push(frame);
            }
            reserve_frame(&mut input, longest).unwrap();
        }
        assert!(input.is_empty() && found == frames, "in pieces of {piece}");
    }
}

fn len_field(frame: &Bytes) -> [u8; 4] {
    i32::try_from(frame.len()).expect("a short frame").to_be_bytes()
}

fn assert_roundtrip(record: &RecordType, value: &Value) {
    let bytes = encode(record, value);
    let mut input = Decoder::new(bytes.clone());
    let decoded = record.decode(&mut input).unwrap_or_else(|error| panic!("{}: {error} in {value:?}", record.name));
    assert_eq!(input.remaining(), 0, "{}", record.name);
    assert_eq!(&decoded, value, "{}", record.name);
    assert_eq!(encode(record, &decoded), bytes, "{}", record.name);
}

/// Asserts that decoding the bytes neither panics nor allocates too much. A decoded value must
/// survive a round trip.
fn assert_decodes_safely(sample: &Sample, bytes: &Bytes) {
    let mut outcome = None;
    let peak = measure(|| {
        outcome = panic::catch_unwind(|| decode(sample.record, bytes)).ok();
    });
    let outcome = outcome.unwrap_or_else(|| panic!("{} panics on {bytes:x?}", sample.record.name));
    // The factor is large because `Value` is verbose: a 9-byte entry of a multi becomes several
    // records with field names.
    let limit = 128 * bytes.len() as u64 + 1024;
    assert!(peak.bytes_max < limit, "{}: {} bytes for {bytes:x?}", sample.record.name, peak.bytes_max);
    if let Ok(value) = outcome {
        assert_roundtrip(sample.record, &value);
    }
}

fn peak_bytes_decoding<T: Jute>(bytes: &Bytes) -> u64 {
    measure(|| drop(Decoder::new(bytes.clone()).get::<T>())).bytes_max
}

fn error_without_allocation<T: Jute + Debug>(bytes: &Bytes) -> DecodeErrorKind {
    let mut input = Decoder::new(bytes.clone());
    let mut outcome = None;
    let allocated = measure(|| outcome = Some(input.get::<T>()));
    assert_eq!(allocated.bytes_total, 0);
    outcome.expect("measured").expect_err("malformed").kind
}

fn to_bytes<T: Jute>(record: &T) -> Bytes {
    let mut out = BytesMut::new();
    Encoder::new(&mut out).put(record);
    out.freeze()
}

fn from_bytes<T: Jute>(bytes: &Bytes) -> T {
    let mut input = Decoder::new(bytes.clone());
    let record = input.get().unwrap_or_else(|error| panic!("{error} in {bytes:x?}"));
    assert_eq!(input.remaining(), 0);
    record
}

fn decode(record: &RecordType, bytes: &Bytes) -> Result<Value, DecodeError> {
    record.decode(&mut Decoder::new(bytes.clone()))
}

/// The position of a field or item: its index in each enclosing record or vector.
type IndexPath = Vec<usize>;

/// Returns every position that can be changed alone, outer ones first. The headers inside a multi
/// cannot: they determine the type of an entry and the end of the list.
fn changeable_positions(sample: &Sample) -> Vec<IndexPath> {
    fn walk(value: &Value, position: &mut IndexPath, found: &mut Vec<IndexPath>) {
        let is_multi_entry = matches!(value, Value::Record(fields) if fields[0].0 == "header");
        if !matches!(value, Value::Record(_)) {
            found.push(position.clone());
        }
        // An entry of a multi begins with its header and the name of its record. Skip both.
        let first_index = if is_multi_entry { 2 } else { 0 };
        for index in first_index..child_count(value) {
            position.push(index);
            walk(child(value, index), position, found);
            position.pop();
        }
    }
    let mut found = Vec::new();
    walk(&sample.value, &mut Vec::new(), &mut found);
    // A multi's entry list cannot be replaced as a whole, because it needs exactly one end marker.
    found.retain(|position| !(sample.record.name.starts_with("Multi") && position.len() <= 1));
    found
}

/// Returns extreme values of the same type as `value`. A null or a record is returned unchanged.
fn replacements(value: &Value) -> Vec<Value> {
    // A length that does not fit in 16 bits.
    let long = "x".repeat(70_000);
    // Encoded UTF-16 surrogates are not valid UTF-8.
    let with_surrogate_pair = b"/\xED\xA0\xBD\xED\xB8\x80";
    let lone_surrogate = b"\xED\xA0\xBD";
    let raw: [&[u8]; 7] = [b"", b"/", b"\0", with_surrogate_pair, lone_surrogate, b"\xFF\xFE", long.as_bytes()];
    match value {
        Value::Null => vec![Value::Null],
        Value::Boolean(boolean) => vec![Value::Boolean(!boolean), Value::Boolean(*boolean)],
        Value::Number(_) => {
            let numbers = [0, 1, -1, i32::MAX.into(), i32::MIN.into(), i64::MAX, i64::MIN, 1 << 40, 0x0102_0304];
            numbers.map(Value::Number).to_vec()
        }
        Value::Text(_) => {
            let texts = raw.map(|raw| Value::Text(Text::from_wire(Bytes::copy_from_slice(raw))));
            [&texts[..], &[Value::Null]].concat()
        }
        Value::Buffer(_) => {
            let buffers = raw.map(|raw| Value::Buffer(Bytes::copy_from_slice(raw)));
            [&buffers[..], &[Value::Null]].concat()
        }
        Value::Vector(items) => {
            let times = |count: usize| Value::Vector(items.iter().cycle().take(items.len() * count).cloned().collect());
            // A count of 300 does not fit in 8 bits.
            vec![Value::Null, times(0), times(2), times(300)]
        }
        Value::Record(_) => vec![value.clone()],
    }
}

/// Returns whether a changed value is still a valid record. A number may be out of range, which is
/// the only possible error.
fn is_encodable(sample: &Sample, changed: &Value, position: &IndexPath) -> bool {
    match sample.record.encode(changed, &mut Encoder::new(&mut BytesMut::new())) {
        Ok(()) => true,
        Err(error) => {
            let value = value_at(changed, position);
            let exceeds_32_bits = matches!(value, Value::Number(number) if i32::try_from(*number).is_err());
            assert!(
                exceeds_32_bits && error.expected == "a number of 32 bits",
                "{}: {error} for {value:?}",
                sample.record.name
            );
            false
        }
    }
}

fn child_count(value: &Value) -> usize {
    match value {
        Value::Vector(items) => items.len(),
        Value::Record(fields) => fields.len(),
        Value::Null | Value::Boolean(_) | Value::Number(_) | Value::Text(_) | Value::Buffer(_) => 0,
    }
}

fn child(value: &Value, index: usize) -> &Value {
    match value {
        Value::Vector(items) => &items[index],
        Value::Record(fields) => &fields[index].1,
        _ => panic!("{value:?} has no items"),
    }
}

fn value_at<'a>(value: &'a Value, position: &[usize]) -> &'a Value {
    position.iter().fold(value, |value, &index| child(value, index))
}

fn find_mut<'a>(value: &'a mut Value, position: &[usize]) -> Option<&'a mut Value> {
    position.iter().try_fold(value, |value, &index| match value {
        Value::Vector(items) => items.get_mut(index),
        Value::Record(fields) => fields.get_mut(index).map(|(_, value)| value),
        _ => None,
    })
}

fn value_at_mut<'a>(value: &'a mut Value, position: &[usize]) -> &'a mut Value {
    find_mut(value, position).expect("a position in this value")
}
