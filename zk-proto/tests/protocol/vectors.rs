//! Checks the codec against the test vectors in `data/vectors`, which are captured frames with
//! their expected fields. Also checks that the checker notices and locates every error in a vector.
//!
//! A vector is a JSON object: `hex` is the frame, `record` names its types, and `fields` has the
//! expected values. A *transcript* lists the frames of both directions in order.
//!
//! In the checker's messages, "expected" refers to `fields`, and "found" to the decoded frame.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::{Value as Json, json};
use zk_testing::size::sized;

// By path, because the checker belongs to an example, which a test cannot import.
#[path = "../../examples/vectors/check/mod.rs"]
mod check;

use check::{Outcome, check_folder, check_text};

const VECTORS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/vectors");

#[test]
fn every_vector_decodes_and_encodes_as_described() {
    let transcripts = fs::read_dir(Path::new(VECTORS).join("transcripts")).unwrap().count();
    let report = check_folder(Path::new(VECTORS));

    assert_eq!(report.failed, []);
    // `others` lists the JSON files that are neither vectors nor transcripts.
    assert_eq!(report.others, [] as [PathBuf; 0]);
    assert_eq!(report.passed, all_vectors().len() + transcripts);
    assert!(all_vectors().len() > 250, "{} frames", all_vectors().len());
    assert!(transcripts > 5);
}

#[test]
fn every_flipped_byte_of_every_vector_is_found() {
    for vector in all_vectors() {
        let digits = text(&vector["hex"]);
        // Two hex digits make a byte.
        for at in (0..digits.len()).step_by(2 * sized(13, 1)) {
            let byte = u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
            let mut flipped = vector.clone();
            flipped["hex"] = format!("{}{:02x}{}", &digits[..at], !byte, &digits[at + 2..]).into();
            assert!(
                failure(&flipped).is_some(),
                "{}: still passes with byte {} changed to {:02x}",
                vector["name"],
                at / 2,
                !byte
            );
        }
    }
}

#[test]
fn every_wrong_field_of_every_vector_is_located() {
    for vector in all_vectors() {
        for field in leaf_pointers(&vector) {
            let mut wrong = vector.clone();
            let value = wrong.pointer_mut(&field).unwrap();
            *value = different_value(value);
            assert_fails_at(&wrong, &field);
        }
    }
}

#[test]
fn every_missing_field_of_every_vector_is_located() {
    for vector in all_vectors() {
        for (object, key) in members(&vector) {
            let mut shorter = vector.clone();
            shorter.pointer_mut(&object).unwrap().as_object_mut().unwrap().remove(&key);
            assert_fails_at(&shorter, &format!("{object}/{key}"));
        }
    }
}

#[test]
fn every_extra_field_of_every_vector_is_located() {
    for vector in all_vectors() {
        for object in object_pointers(&vector) {
            let mut longer = vector.clone();
            longer.pointer_mut(&object).unwrap()["unheardOf"] = 1.into();
            assert_fails_at(&longer, &format!("{object}/unheardOf"));
        }
    }
}

#[test]
fn an_item_too_many_or_too_few_is_located() {
    let vector = vector_named("create_with_two_acls_request");
    let acl = "/fields/body/acl";

    let mut longer = vector.clone();
    let items = longer.pointer_mut(acl).unwrap().as_array_mut().unwrap();
    items.push(items[0].clone());
    assert_eq!(failure(&longer).unwrap(), "body.acl: expected 3 items, found 2");

    let mut shorter = vector;
    shorter.pointer_mut(acl).unwrap().as_array_mut().unwrap().pop();
    assert_eq!(failure(&shorter).unwrap(), "body.acl: expected 1 items, found 2");
}

#[test]
fn a_wrong_length_is_located() {
    let mut vector = vector_named("ping_request");
    vector["hex"] = "00000009fffffffe0000000b".into();
    assert_eq!(failure(&vector).unwrap(), "hex: the length is 9, but 8 bytes follow");
    vector["hex"] = "00000007fffffffe0000000b".into();
    assert_eq!(failure(&vector).unwrap(), "hex: the length is 7, but 8 bytes follow");
    vector["hex"] = "fffffffffffffffe0000000b".into();
    assert_eq!(failure(&vector).unwrap(), "hex: frame of negative length -1");

    let mut vector = vector_named("ping_request");
    vector["fields"]["len"] = 9.into();
    assert_eq!(failure(&vector).unwrap(), "len: expected 9, found 8");
}

#[test]
fn trailing_bytes_must_be_listed_in_the_rest_field() {
    let mut vector = vector_named("ping_request");
    vector["hex"] = "0000000afffffffe0000000b0102".into();
    vector["fields"]["len"] = 10.into();
    assert_eq!(failure(&vector).unwrap(), "2 bytes are left over: 0102");
    vector["fields"]["rest"] = "0102".into();
    assert_eq!(failure(&vector), None);
    vector["fields"]["rest"] = "0103".into();
    assert!(failure(&vector).unwrap().contains("rest: expected \"0103\""));
}

#[test]
fn a_connect_vector_fails_if_its_record_type_disagrees_about_the_read_only_flag() {
    // The `Pre34` forms lack the final `readOnly` flag, which ZooKeeper 3.4 added.
    for (name, other) in [
        ("connect_new_request", "ConnectRequestPre34"),
        ("connect_new_response", "ConnectResponsePre34"),
        ("connect_without_readonly_flag_request", "ConnectRequest"),
        ("connect_without_readonly_flag_response", "ConnectResponse"),
    ] {
        let mut vector = vector_named(name);
        vector["record"] = other.into();
        assert!(failure(&vector).unwrap().contains(&format!("readOnly is not a {other}")));
    }
}

#[test]
fn null_and_empty_are_not_the_same() {
    #[derive(Debug)]
    struct Case {
        name: &'static str,
        pointer: &'static str,
        replacement: Json,
    }
    let cases = [
        Case { name: "create_null_data_request", pointer: "/fields/body/data", replacement: json!("") },
        Case { name: "create_empty_path_request", pointer: "/fields/body/path", replacement: json!(null) },
        Case { name: "create_empty_path_request", pointer: "/fields/body/data", replacement: json!(null) },
        Case { name: "create_empty_acl_request", pointer: "/fields/body/acl", replacement: json!(null) },
    ];
    for case in cases {
        println!("{case:?}");
        let Case { name, pointer, replacement } = case;
        let mut vector = vector_named(name);
        *vector.pointer_mut(pointer).unwrap() = replacement;
        assert_fails_at(&vector, pointer);
    }
}

#[test]
fn a_malformed_vector_is_a_failure() {
    let failure = |text: &[u8]| match &check_text(text)[..] {
        [Outcome::Failed(failure)] => failure.clone(),
        outcome => panic!("{outcome:?} for {}", text.escape_ascii()),
    };
    let failure_after = |change: &dyn Fn(&mut Json)| {
        let mut vector = vector_named("get_data_request");
        change(&mut vector);
        failure(vector.to_string().as_bytes())
    };

    assert!(failure(b"").starts_with("not JSON"));
    assert!(failure(b"{\"hex\": \"00").starts_with("not JSON"));
    assert!(failure(b"\"\\").starts_with("not JSON"));
    assert!(failure("\"\\ü".as_bytes()).starts_with("not JSON"));
    assert!(failure("[".repeat(100_000).as_bytes()).starts_with("not JSON"));
    assert!(failure(b"\xFF").starts_with("not UTF-8"));
    assert_eq!(
        failure_after(&|json| json["hex"] = "00000000f".into()),
        r#"hex: expected hex digits, found "00000000f""#
    );
    assert_eq!(failure_after(&|json| json["hex"] = "+0".into()), r#"hex: expected hex digits, found "+0""#);
    assert_eq!(failure_after(&|json| json["hex"] = 5.into()), "hex: expected hex digits, found 5");
    assert_eq!(failure_after(&|json| json["hex"] = "".into()), "hex: 0 bytes, not even a length");
    assert_eq!(
        failure_after(&|json| json["record"] = "Nothing".into()),
        r#"record: there is no record named "Nothing""#
    );
    assert_eq!(failure_after(&|json| json["record"] = Json::Null), "record: expected a string, found null");
    assert_eq!(failure_after(&|json| json["fields"] = 1.into()), "fields: expected an object, found 1");
    for key in ["hex", "record", "fields"] {
        let line = failure_after(&|json| drop(json.as_object_mut().and_then(|vector| vector.remove(key))));
        assert_eq!(line, format!("{key}: missing"));
    }
    // Length 8, xid 1 and opcode 4 (`getData`), but no body.
    let does_not_decode = failure_after(&|json| json["hex"] = "000000080000000100000004".into());
    assert!(does_not_decode.contains("GetDataRequest.path"), "{does_not_decode}");
}

#[test]
fn each_vector_of_a_list_is_checked_and_failures_name_it() {
    let mut wrong = vector_named("ping_request");
    wrong["fields"]["header"]["xid"] = 7.into();
    let list = json!({"vectors": [wrong, vector_named("ping_response"), 5]});

    let expected = [
        Outcome::Failed(r#""ping_request": header.xid: expected 7, found -2"#.into()),
        Outcome::Passed,
        Outcome::Failed("vectors: expected a vector, found 5".into()),
    ];
    assert_eq!(check_text(list.to_string().as_bytes()), expected);
}

#[test]
fn other_files_than_vectors_are_ignored() {
    for text in ["{}", "[]", "null", r#"{"records": {}, "opcodes": {}}"#, r#"[{"hex": "00"}]"#] {
        assert_eq!(check_text(text.as_bytes()), [Outcome::Other], "{text}");
    }
}

/// A string on the wire can hold any bytes, but a vector describes it as a JSON string. The checker
/// must accept every JSON notation of the right text. Decoders replace invalid UTF-8 in different
/// ways, and the checker must accept each of their results.
#[test]
fn an_expected_string_may_use_any_json_escapes_and_describe_invalid_utf8() {
    // The arguments are the wire bytes in hex, and the JSON string. The byte 2f is `/`.
    assert!(accepts_string("2f", r#""\/""#));
    assert!(accepts_string("2F", r#""\u002f""#));
    assert!(!accepts_string("2f", r#""\\/""#));
    // These bytes are the six ASCII characters `\ud83d`.
    assert!(accepts_string("5c7564383364", r#""\\ud83d""#), "an escaped backslash begins no escape");
    // The same emoji in UTF-8, and as two separately encoded surrogates.
    for emoji_hex in ["f09f9880", "eda0bdedb880"] {
        assert!(accepts_string(emoji_hex, "\"😀\""));
        assert!(accepts_string(emoji_hex, r#""\ud83d\uDE00""#));
        assert!(!accepts_string(emoji_hex, "\"😁\""));
        assert!(!accepts_string(emoji_hex, r#""""#));
    }
    assert!(!accepts_string("f09f9880", r#""\ufffd""#), "valid UTF-8 must not match a replacement character");
    // The bytes are `a`, a lone surrogate (ed a0 bd), and `/`. A decoder may replace the surrogate
    // as a whole, replace each of its bytes, keep it, or escape each of its bytes.
    for decoded in [r#""a\ufffd/""#, r#""a\ufffd\ufffd\ufffd/""#, r#""a\ud83d/""#, r#""a\udced\udca0\udcbd/""#] {
        assert!(accepts_string("61eda0bd2f", decoded), "{decoded}");
    }
    // But the JSON string may neither omit the invalid bytes nor change the valid ones.
    assert!(!accepts_string("61eda0bd2f", r#""a/""#));
    assert!(!accepts_string("61eda0bd2f", r#""b\ufffd/""#));
}

#[test]
fn a_transcript_must_have_well_formed_frames_in_protocol_order() {
    let pipelined = read_json("transcripts/pipelined_requests.json");
    // Returns the failure message after a change, or "" if the transcript passes. Frame 0 is the
    // connect request, 2 is a request, and 7 and 8 are replies.
    let failure_after = |change: &dyn Fn(&mut Vec<Json>)| {
        let mut transcript = pipelined.clone();
        change(transcript["frames"].as_array_mut().unwrap());
        failure(&transcript).unwrap_or_default()
    };

    assert_eq!(failure_after(&|_| ()), "");
    assert_eq!(failure_after(&|frames| frames.clear()), "frames: none");
    assert!(failure_after(&|frames| frames[3] = Json::Null).contains("frames[3]: expected an object"));
    assert!(failure_after(&|frames| frames[3]["hex"] = "00".into()).contains("frames[3]: hex"));
    assert!(failure_after(&|frames| frames[3]["direction"] = "up".into()).contains("frames[3]: direction"));
    assert!(failure_after(&|frames| drop(frames.remove(0))).contains("frames[0]"));
    assert!(failure_after(&|frames| drop(frames.remove(2))).contains("but there is no such request"));
    assert!(failure_after(&|frames| frames.swap(7, 8)).contains("before the reply to xid"));
    // Remove or add one byte at the end, and rewrite the 4-byte length field (8 digits) to match.
    let cut = |frames: &mut Vec<Json>| {
        let hex = text(&frames[8]["hex"]);
        frames[8]["hex"] = format!("{:08x}{}", hex.len() / 2 - 4 - 1, &hex[8..hex.len() - 2]).into();
    };
    assert!(failure_after(&cut).contains("frames[8]: "), "{}", failure_after(&cut));
    let padded = |frames: &mut Vec<Json>| {
        let hex = text(&frames[8]["hex"]);
        frames[8]["hex"] = format!("{:08x}{}00", hex.len() / 2 - 4 + 1, &hex[8..]).into();
    };
    assert!(failure_after(&padded).contains("frames[8]: 1 bytes are left over"), "{}", failure_after(&padded));
}

#[test]
fn an_undecodable_request_passes_only_if_the_server_could_not_decode_it_either() {
    let failure_with_reply_code = |error: &str| {
        let client = |hex: &str| json!({"direction": "client_to_server", "hex": hex});
        let server = |hex: &str| json!({"direction": "server_to_client", "hex": hex});
        failure(&json!({"frames": [
            client(text(&vector_named("connect_new_request")["hex"])),
            server(text(&vector_named("connect_new_response")["hex"])),
            // A getData request with a truncated body, and its reply with the code `error`.
            client("00000009000000010000000400"),
            server(&format!("00000010000000010000000000000005{error}")),
            // A transcript may continue on a new connection, with any handshake.
            {"direction": "server_closes"},
            client(text(&vector_named("connect_read_only_server_without_local_sessions_request")["hex"])),
            server(text(&vector_named("connect_read_only_server_without_local_sessions_response")["hex"])),
        ]}))
    };

    // `MarshallingError` (-5) confirms that the request is malformed. `NoNode` (-101) shows that
    // the server could decode it, so the codec should have too.
    assert_eq!(failure_with_reply_code("fffffffb"), None);
    assert!(failure_with_reply_code("ffffff9b").unwrap().contains("GetDataRequest"));
}

#[test]
fn a_folder_is_searched_recursively_and_failures_name_the_file() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("vectors-folder");
    let deep = folder.join("a/b");
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&deep).unwrap();
    assert_eq!(check_folder(&folder).passed, 0);

    let mut ping = vector_named("ping_request");
    fs::write(deep.join("right.json"), ping.to_string()).unwrap();
    ping["fields"]["header"]["xid"] = 7.into();
    fs::write(deep.join("wrong.JSON"), ping.to_string()).unwrap();
    fs::write(folder.join("schema.json"), "{}").unwrap();
    fs::write(folder.join("broken.json"), "{").unwrap();
    fs::write(folder.join("broken.txt"), "{").unwrap();
    let report = check_folder(&folder);

    assert_eq!(report.passed, 1);
    assert_eq!(report.others, [folder.join("schema.json")]);
    let failed: Vec<_> = report.failed.iter().map(|(path, failure)| (path.as_path(), failure.as_str())).collect();
    assert_eq!(failed[0], (deep.join("wrong.JSON").as_path(), "header.xid: expected 7, found -2"));
    assert_eq!(failed[1].0, folder.join("broken.json"));
    assert_eq!(failed.len(), 2);

    let nowhere = folder.join("nowhere");
    assert_eq!(check_folder(&nowhere).failed[0].0, nowhere);
}

/// Returns whether the checker accepts the JSON string `text` for a path with the bytes `hex`.
fn accepts_string(hex: &str, text: &str) -> bool {
    let path_len = hex.len() / 2;
    let frame_len = path_len + 4;
    let vector = format!(
        r#"{{"record": "SyncResponse", "hex": "{frame_len:08x}{path_len:08X}{hex}",
            "fields": {{"len": {frame_len}, "body": {{"path": {text}}}}}}}"#
    );
    check_text(vector.as_bytes()) == [Outcome::Passed]
}

/// Asserts that the vector fails, and that the message names the position.
fn assert_fails_at(vector: &Json, pointer: &str) {
    let failure =
        failure(vector).unwrap_or_else(|| panic!("{}: still passes after changing {pointer}", vector["name"]));
    let place = dotted_path(pointer);
    assert!(
        failure.contains(&format!("{place}: ")),
        "{}: the message does not name {place}: {failure}",
        vector["name"]
    );
}

/// Converts `/fields/body/acl/0` to `body.acl[0]`.
fn dotted_path(pointer: &str) -> String {
    let steps = pointer.trim_start_matches("/fields").split('/').skip(1);
    let place = steps.map(|step| if step.parse::<usize>().is_ok() { format!("[{step}]") } else { format!(".{step}") });
    place.collect::<String>().trim_start_matches('.').to_owned()
}

fn different_value(value: &Json) -> Json {
    match value {
        Json::Null => "00".into(),
        Json::Bool(boolean) => (!boolean).into(),
        Json::Number(number) => number.as_i64().map(|number| number.wrapping_add(1)).into(),
        Json::String(text) if text.is_empty() => Json::Null,
        Json::String(text) => format!("{text}00").into(),
        Json::Array(_) | Json::Object(_) => Json::Null,
    }
}

/// Returns JSON pointers, such as `/fields/header/xid`, to all fields that are not objects.
fn leaf_pointers(vector: &Json) -> Vec<String> {
    let is_leaf = |pointer: &String| !matches!(vector.pointer(pointer), Some(Json::Object(_)));
    members(vector).into_iter().map(|(object, key)| format!("{object}/{key}")).filter(is_leaf).collect()
}

/// Returns the object and the key of every field, including those of inner records.
fn members(vector: &Json) -> Vec<(String, String)> {
    let keys = |pointer: String| {
        let object = vector.pointer(&pointer).and_then(Json::as_object).expect("a pointer to an object");
        object.keys().map(|key| (pointer.clone(), key.clone())).collect::<Vec<_>>()
    };
    object_pointers(vector).into_iter().flat_map(keys).collect()
}

/// Returns JSON pointers to `/fields` and to every object inside it.
fn object_pointers(vector: &Json) -> Vec<String> {
    fn walk(json: &Json, pointer: &str, found: &mut Vec<String>) {
        match json {
            Json::Object(object) => {
                found.push(pointer.to_owned());
                object.iter().for_each(|(key, json)| walk(json, &format!("{pointer}/{key}"), found));
            }
            Json::Array(items) => {
                items.iter().enumerate().for_each(|(index, json)| walk(json, &format!("{pointer}/{index}"), found));
            }
            Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
        }
    }
    let mut found = Vec::new();
    walk(&vector["fields"], "/fields", &mut found);
    found
}

/// Returns the checker's failure message, or `None` if the vector passes.
fn failure(vector: &Json) -> Option<String> {
    match &check_text(vector.to_string().as_bytes())[..] {
        [Outcome::Failed(failure)] => Some(failure.clone()),
        [Outcome::Passed] => None,
        _ => panic!("no vector: {vector}"),
    }
}

fn all_vectors() -> Vec<Json> {
    read_json("frames.json")["vectors"].as_array().expect("a list of vectors").clone()
}

fn vector_named(name: &str) -> Json {
    all_vectors().into_iter().find(|vector| vector["name"] == name).unwrap_or_else(|| panic!("no vector {name}"))
}

fn read_json(file: &str) -> Json {
    let text = fs::read(Path::new(VECTORS).join(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
    serde_json::from_slice(&text).expect("vectors are JSON")
}

fn text(json: &Json) -> &str {
    json.as_str().expect("a string")
}
