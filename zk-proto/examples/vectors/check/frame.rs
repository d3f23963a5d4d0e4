//! Checks a test vector with a single frame: its bytes must decode to its JSON fields. The decoded
//! records and the JSON fields must each encode to the original bytes again.
//!
//! A vector is a JSON object with three keys. `hex` has the frame. `record` names the records in
//! it, such as `RequestHeader+GetDataRequest`. `fields` has the expected values, under `len`,
//! `header` and `body`.

use bytes::Bytes;
use serde_json::Map;
use zk_proto::record::{RecordType, Value, record_type};

use super::{
    bytes::{check_encoding, decode, only_frame},
    json::{Json, compare, excerpt, hex_bytes, to_json, to_value},
    read_field,
};

/// Returns all errors of a vector.
pub(super) fn check(vector: &Map<String, Json>) -> Vec<String> {
    let decoded = match DecodedVector::new(vector) {
        Ok(decoded) => decoded,
        Err(failure) => return vec![failure],
    };
    let differences = decoded.compare_with_fields();
    if !differences.is_empty() {
        return differences;
    }
    match decoded.check_encodings() {
        Ok(()) => Vec::new(),
        Err(failure) => vec![failure],
    }
}

struct DecodedVector<'a> {
    /// The expected values.
    fields: &'a Map<String, Json>,
    frame: Bytes,
    /// The type of each record in the frame.
    types: Vec<&'static RecordType>,
    /// The decoded value of each record.
    values: Vec<Value>,
    /// Where `fields` describes each record, such as `header` or `body[1]`.
    json_paths: Vec<String>,
    trailing_bytes: Bytes,
}

impl<'a> DecodedVector<'a> {
    fn new(vector: &'a Map<String, Json>) -> Result<Self, String> {
        let bytes = read_field(vector, "hex", "hex digits", hex_bytes)?;
        let names = read_field(vector, "record", "a string", Json::as_str)?;
        let fields = read_field(vector, "fields", "an object", Json::as_object)?;
        let types = record_types(names)?;
        let frame = only_frame(&bytes)?;
        let (values, trailing_bytes) = decode(&frame, &types)?;
        let json_paths = json_paths(&types, fields);
        Ok(Self { fields, frame, types, values, json_paths, trailing_bytes })
    }

    fn compare_with_fields(&self) -> Vec<String> {
        let mut failures = Vec::new();
        compare_length(self.fields, self.frame.len(), &mut failures);
        for (json_path, value) in self.json_paths.iter().zip(&self.values) {
            match field_at(self.fields, json_path) {
                Some(expected) => compare(json_path, expected, value, &mut failures),
                None => failures.push(format!("{json_path}: expected nothing, found {}", excerpt(&to_json(value)))),
            }
        }
        check_extra_data(self.fields, &self.json_paths, &self.trailing_bytes, &mut failures);
        for (record, value) in self.types.iter().zip(&self.values) {
            failures.extend(handshake_mismatch(record, value));
        }
        failures
    }

    /// Checks that the decoded records and the expected fields both encode to the original bytes.
    fn check_encodings(&self) -> Result<(), String> {
        self.check_encoding_of(&self.values).map_err(|error| format!("decoded, {error}"))?;
        let expected = self.expected_values().ok_or("fields: no record")?;
        self.check_encoding_of(&expected).map_err(|error| format!("fields: {error}"))
    }

    fn check_encoding_of(&self, values: &[Value]) -> Result<(), String> {
        let records_len = self.frame.len() - self.trailing_bytes.len();
        check_encoding(self.types.iter().copied().zip(values), &self.frame[..records_len])
    }

    /// Builds records from the expected fields. The decoded records only supply the field types.
    fn expected_values(&self) -> Option<Vec<Value>> {
        let mut expected = Vec::new();
        for (json_path, decoded) in self.json_paths.iter().zip(&self.values) {
            let json = field_at(self.fields, json_path)?;
            expected.push(to_value(json, decoded)?);
        }
        Some(expected)
    }
}

/// Returns the types of records with these names, which are joined by `+`.
fn record_types(names: &str) -> Result<Vec<&'static RecordType>, String> {
    names
        .split('+')
        .map(|name| record_type(name.trim()).ok_or_else(|| format!("record: there is no record named {name:?}")))
        .collect()
}

/// Returns an error if a handshake record has the wrong name. The decoder accepts a handshake with
/// or without its last field, `readOnly`. But if the field is missing, the record's name in the
/// vector must end in `Pre34`, for "before ZooKeeper 3.4".
fn handshake_mismatch(record: &RecordType, value: &Value) -> Option<String> {
    let name = record.name;
    let has_read_only = value.get("readOnly").is_some();
    match name {
        "ConnectRequest" | "ConnectResponse" if !has_read_only => {
            Some(format!("record: a handshake without readOnly is not a {name}"))
        }
        "ConnectRequestPre34" | "ConnectResponsePre34" if has_read_only => {
            Some(format!("record: a handshake with readOnly is not a {name}"))
        }
        _ => None,
    }
}

/// Returns the JSON path of each record's fields in the vector: the header in `header`, and the
/// next record in `body`. If there are several records after the header, `body` is a list.
fn json_paths(records: &[&RecordType], fields: &Map<String, Json>) -> Vec<String> {
    let is_header = |record: &RecordType| matches!(record.name, "RequestHeader" | "ReplyHeader");
    let bodies = |count| match count {
        1 => vec!["body".to_owned()],
        _ => (0..count).map(|index| format!("body[{index}]")).collect(),
    };
    match records {
        // A single record may be under either `header` or `body`.
        [record] => {
            let (usual, other) = if is_header(record) { ("header", "body") } else { ("body", "header") };
            let is_under_other = !fields.contains_key(usual) && fields.contains_key(other);
            vec![if is_under_other { other } else { usual }.to_owned()]
        }
        // The vector may also put any other first record under `header`.
        [first, rest @ ..] if is_header(first) || fields.contains_key("header") => {
            [vec!["header".to_owned()], bodies(rest.len())].concat()
        }
        all => bodies(all.len()),
    }
}

fn field_at<'a>(fields: &'a Map<String, Json>, json_path: &str) -> Option<&'a Json> {
    let Some((key, index)) = json_path.split_once('[') else { return fields.get(json_path) };
    let index: usize = index.strip_suffix(']')?.parse().ok()?;
    fields.get(key)?.get(index)
}

fn compare_length(fields: &Map<String, Json>, len: usize, failures: &mut Vec<String>) {
    match fields.get("len") {
        Some(expected) if expected.as_u64() == u64::try_from(len).ok() => {}
        Some(expected) => failures.push(format!("len: expected {}, found {len}", excerpt(expected))),
        None => failures.push(format!("len: expected nothing, found {len}")),
    }
}

/// Checks that the records account for all bytes and all keys. A vector can also describe the bytes
/// after the last record, as hex under any other key.
fn check_extra_data(
    fields: &Map<String, Json>,
    json_paths: &[String],
    trailing_bytes: &[u8],
    failures: &mut Vec<String>,
) {
    let is_known = |key: &str| {
        let starts_with_key = |json_path: &String| json_path.split('[').next() == Some(key);
        key == "len" || json_paths.iter().any(starts_with_key)
    };
    let mut describes_trailing_bytes = false;
    for (key, value) in fields.iter().filter(|(key, _)| !is_known(key)) {
        // A vector may write `null` for a header or body that the frame does not have.
        if value.is_null() && (key == "header" || key == "body") {
            continue;
        }
        if !trailing_bytes.is_empty() && hex_bytes(value).is_some_and(|bytes| bytes == trailing_bytes) {
            describes_trailing_bytes = true;
        } else {
            failures.push(format!("{key}: expected {}, found nothing", excerpt(value)));
        }
    }
    if !trailing_bytes.is_empty() && !describes_trailing_bytes {
        failures.push(format!("{} bytes are left over: {}", trailing_bytes.len(), super::bytes::hex(trailing_bytes)));
    }
}
