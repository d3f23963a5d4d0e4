//! Checks a test vector with a single frame: its bytes must decode to its JSON fields, and both
//! must encode to the same bytes again.
//!
//! A vector is a JSON object with three keys. `hex` has the frame. `record` names the records in
//! it, such as `RequestHeader+GetDataRequest`. `fields` has the expected values, under `len`,
//! `header` and `body`.

use serde_json::Map;
use zk_proto::record::{RecordType, Value, record_type};

use super::{
    bytes::{check_encoding, decode, only_frame},
    json::{Json, buffer, compare, excerpt, to_json, to_value},
    required,
};

/// Returns all errors of a vector.
pub(super) fn check(vector: &Map<String, Json>) -> Vec<String> {
    match try_check(vector) {
        Ok(()) => Vec::new(),
        Err(failures) => failures,
    }
}

fn try_check(vector: &Map<String, Json>) -> Result<(), Vec<String>> {
    let single_failure = |failure: String| vec![failure];
    let bytes = required(vector, "hex", "hex digits", buffer).map_err(single_failure)?;
    let names = required(vector, "record", "a string", Json::as_str).map_err(single_failure)?;
    let fields = required(vector, "fields", "an object", Json::as_object).map_err(single_failure)?;
    let records = records(names).map_err(single_failure)?;

    let frame = only_frame(&bytes).map_err(single_failure)?;
    let (values, rest) = decode(&frame, &records).map_err(single_failure)?;
    let json_paths = json_paths(&records, fields);

    // Compare the decoded records with the expected fields.
    let mut failures = Vec::new();
    compare_length(fields, frame.len(), &mut failures);
    for (json_path, value) in json_paths.iter().zip(&values) {
        match find(fields, json_path) {
            Some(expected) => compare(json_path, expected, value, &mut failures),
            None => failures.push(format!("{json_path}: expected nothing, found {}", excerpt(&to_json(value)))),
        }
    }
    compare_rest(fields, &json_paths, &rest, &mut failures);
    failures.extend(records.iter().zip(&values).filter_map(|(record, value)| handshake_mismatch(record, value)));
    if !failures.is_empty() {
        return Err(failures);
    }

    // The decoded records must encode to the original bytes.
    let record_bytes = &frame[..frame.len() - rest.len()];
    check_encoding(records.iter().copied().zip(&values), record_bytes)
        .map_err(|error| vec![format!("decoded, {error}")])?;
    // So must records that are built from the JSON. The decoded ones only supply the field types.
    let described =
        json_paths.iter().zip(&values).map(|(json_path, template)| to_value(find(fields, json_path)?, template));
    let described: Vec<Value> = described.collect::<Option<_>>().ok_or_else(|| vec!["fields: no record".to_owned()])?;
    check_encoding(records.iter().copied().zip(&described), record_bytes)
        .map_err(|error| vec![format!("fields: {error}")])
}

/// Returns the types of records with these names, which are joined by `+`.
fn records(names: &str) -> Result<Vec<&'static RecordType>, String> {
    names
        .split('+')
        .map(|name| record_type(name.trim()).ok_or_else(|| format!("record: there is no record named {name:?}")))
        .collect()
}

/// Returns an error if a handshake record has the wrong name. The decoder accepts a handshake with
/// or without its last field, `readOnly`. But a vector must name the form without it `…Pre34`, for
/// "before ZooKeeper 3.4".
fn handshake_mismatch(record: &RecordType, value: &Value) -> Option<String> {
    let has_no_flag = match record.name {
        "ConnectRequest" | "ConnectResponse" => false,
        "ConnectRequestPre34" | "ConnectResponsePre34" => true,
        _ => return None,
    };
    // Wrong if the name says that `readOnly` is absent and it is present, or the reverse.
    let is_wrong = has_no_flag == value.get("readOnly").is_some();
    is_wrong.then(|| {
        format!(
            "record: a handshake {} readOnly is not a {}",
            if has_no_flag { "with" } else { "without" },
            record.name
        )
    })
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
            let moved = !fields.contains_key(usual) && fields.contains_key(other);
            vec![if moved { other } else { usual }.to_owned()]
        }
        [first, rest @ ..] if is_header(first) || fields.contains_key("header") => {
            [vec!["header".to_owned()], bodies(rest.len())].concat()
        }
        all => bodies(all.len()),
    }
}

/// Returns the fields at a JSON path of the vector.
fn find<'a>(fields: &'a Map<String, Json>, json_path: &str) -> Option<&'a Json> {
    match json_path.strip_suffix(']').and_then(|json_path| json_path.split_once('[')) {
        Some((key, index)) => fields.get(key)?.get(index.parse::<usize>().ok()?),
        None => fields.get(json_path),
    }
}

fn compare_length(fields: &Map<String, Json>, len: usize, failures: &mut Vec<String>) {
    match fields.get("len") {
        Some(expected) if expected.as_u64() == u64::try_from(len).ok() => {}
        Some(expected) => failures.push(format!("len: expected {}, found {len}", excerpt(expected))),
        None => failures.push(format!("len: expected nothing, found {len}")),
    }
}

/// Checks that the records account for all bytes and all keys. A vector can also describe the bytes
/// after the last record, as hex in a separate key.
fn compare_rest(fields: &Map<String, Json>, json_paths: &[String], rest: &[u8], failures: &mut Vec<String>) {
    let is_known = |key: &str| {
        let starts_with_key = |json_path: &String| json_path.split('[').next() == Some(key);
        key == "len" || json_paths.iter().any(starts_with_key)
    };
    let mut described = false;
    for (key, value) in fields.iter().filter(|(key, _)| !is_known(key)) {
        // A vector may write `null` for a header or body that the frame does not have.
        if value.is_null() && (key == "header" || key == "body") {
            continue;
        }
        if !rest.is_empty() && buffer(value).is_some_and(|bytes| bytes == rest) {
            described = true;
        } else {
            failures.push(format!("{key}: expected {}, found nothing", excerpt(value)));
        }
    }
    if !rest.is_empty() && !described {
        failures.push(format!("{} bytes are left over: {}", rest.len(), super::bytes::hex(rest)));
    }
}
