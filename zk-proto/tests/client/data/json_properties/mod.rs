//! A JSON update changes only what the program has changed, for generated types, values and edits.

mod generated;

use std::{collections::BTreeMap, env, net::Ipv6Addr};

use bytes::Bytes;
use serde_json::Value;
use zk_proto::recipes::{CodecError, Json, ValueCodec};
use zk_testing::size::sized;

use generated::{Any, Generator, Layer, Shape};

fn seeds(count: u64) -> impl Iterator<Item = u64> {
    let rotation: u64 = env::var("ZK_TEST_ROTATION").map_or(0, |number| number.parse().unwrap());
    (0..count).map(move |seed| (rotation << 32) + seed)
}

struct Case {
    stored: String,
    new: Any,
    /// Whether keys and positions identify everything that the edits have left unchanged.
    is_certain: bool,
    result: Result<String, CodecError>,
    /// For the message of a failure.
    description: String,
}

/// Each case's type is the current one until the next case is made.
fn cases() -> impl Iterator<Item = Case> {
    seeds(sized(1000, 5000)).map(|seed| {
        let mut generator = Generator::new(seed, &[]);
        let mut new = generator.stored(0);
        let stored = new.text.clone().unwrap();
        let edits = generator.rng.choose(&[0, 1, 1, 1, 1, 2, 5]);
        let certain_edits = (0..edits).filter(|_| generator.edit(&mut new, 0)).count();
        let result = Json::new().try_rewrite(&stored.clone().into(), &new);
        let result = result.map(|data| String::from_utf8(data.into()).unwrap());
        let description = format!("seed {seed}, {:?}\n{stored}\n{}\n{result:?}", generator.layers, new.to_json());
        Case { stored, new, is_certain: edits <= 1 && certain_edits == edits, result, description }
    })
}

/// Returns the values directly inside `value`, with their stored forms in `json`.
fn children<'a>(value: &'a mut Any, json: &'a Value) -> Vec<(&'a mut Any, &'a Value)> {
    let json = json.get("Variant").unwrap_or(json);
    match &mut *value.shape {
        Shape::Number(_) => Vec::new(),
        Shape::List(list) => {
            // A set has another order, so find each element by the numbers in it.
            let find = |element: &Any| {
                let wanted = numbers(&serde_json::to_value(element).unwrap());
                json.as_array().unwrap().iter().find(|stored| numbers(stored) == wanted).unwrap()
            };
            let is_numbered = |element: &Any| !numbers(&serde_json::to_value(element).unwrap()).is_empty();
            let stored = Vec::from_iter(list.iter().filter(|element| is_numbered(element)).map(find));
            list.iter_mut().filter(|element| is_numbered(element)).zip(stored).collect()
        }
        Shape::Map(map) => {
            let entries = json.as_object().unwrap();
            let by_key =
                BTreeMap::from_iter(entries.iter().map(|(key, json)| (key.parse::<Ipv6Addr>().unwrap(), json)));
            assert_eq!(by_key.len(), entries.len(), "a key is stored in two spellings: {json}");
            map.iter_mut().map(|(key, value)| (value, by_key[key])).collect()
        }
        other => {
            let body = other.body().unwrap();
            vec![(&mut body.left, &json["left"]), (&mut body.right, &json["right"])]
        }
    }
}

/// Returns the unique numbers in a value, sorted.
fn numbers(json: &Value) -> Vec<u64> {
    let is_unique = |name: &str| !["token", "level", "note"].contains(&name);
    let mut found = match json {
        Value::Array(list) => list.iter().flat_map(numbers).collect(),
        Value::Object(fields) => {
            fields.iter().filter(|(name, _)| is_unique(name)).flat_map(|(_, value)| numbers(value)).collect()
        }
        scalar => Vec::from_iter(scalar.as_u64()),
    };
    found.sort_unstable();
    found
}

/// Calls `check` for each part of `value`, with its stored form.
fn visit(value: &mut Any, json: &Value, check: &mut impl FnMut(&Any, &Value)) {
    check(value, json);
    for (child, json) in children(value, json) {
        visit(child, json, check);
    }
}

#[test]
fn the_stored_text_decodes_to_the_written_value() {
    let mut written = 0;
    for Case { new, result, description, .. } in cases() {
        let Ok(text) = result else { continue };
        let read = Json::<Any>::new().read(&text.into()).map(|value| value.to_json());
        assert_eq!(read, Ok(new.to_json()), "{description}");
        written += 1;
    }
    assert!(written > 700, "{written}");
}

#[test]
fn an_unchanged_subtree_keeps_its_text() {
    let mut kept = 0;
    for Case { mut new, result, description, .. } in cases().filter(|case| case.is_certain) {
        let text = result.expect(&description);
        visit(&mut new, &serde_json::from_str(&text).unwrap(), &mut |value, json| {
            let Some(stored) = &value.text else { return };
            assert!(text.contains(stored), "{stored} has changed: {description}");
            assert_eq!(*json, serde_json::from_str::<Value>(stored).unwrap(), "{description}");
            kept += 1;
        });
    }
    assert!(kept > 1000, "{kept}");
}

#[test]
fn an_unknown_field_stays_with_its_object_or_the_write_names_it() {
    let (mut kept, mut refused) = (0, 0);
    for Case { stored, mut new, is_certain, result, description } in cases() {
        match result {
            Ok(text) => visit(&mut new, &serde_json::from_str(&text).unwrap(), &mut |value, json| {
                let token = json.get("Variant").unwrap_or(json).get("token");
                assert_eq!(token, value.token.map(Value::from).as_ref(), "{description}");
                kept += usize::from(token.is_some());
            }),
            Err(error) => {
                assert!(!is_certain && stored.contains("token"), "{description}");
                assert!(error.to_string().contains(r#"the field "token""#), "{description}");
                refused += 1;
            }
        }
    }
    assert!(kept > 500 && refused > 20, "{kept} kept, {refused} refused");
}

/// Counts allocated bytes, which do not depend on the machine's load. Each pass over a text
/// allocates in proportion to it.
#[test]
fn the_cost_is_linear_in_the_size_of_the_value() {
    for seed in seeds(sized(20, 100)) {
        let outer = if seed % 2 == 0 { Layer::Map } else { Layer::List };
        let mut generator = Generator::new(seed, &[outer]);
        let mut element = generator.stored(1);
        let text = element.text.clone().unwrap();
        generator.edit(&mut element, 1);
        let cost = |length: u16| {
            let (stored, new) = if outer == Layer::Map {
                let entries = Vec::from_iter((0..length).map(|key| format!(r#""0:0:0:0:0:0:0:{key:x}":{text}"#)));
                let new = (0..length).map(|key| (Ipv6Addr::from_bits(key.into()), element.clone()));
                (format!("{{{}}}", entries.join(",")), Shape::Map(new.collect()))
            } else {
                let elements = vec![&*text; length.into()];
                (format!("[{}]", elements.join(",")), Shape::List(vec![element.clone(); length.into()]))
            };
            let (stored, new) = (Bytes::from(stored), Any::new(new));
            allocation_counter::measure(|| _ = Json::new().try_rewrite(&stored, &new)).bytes_total
        };

        let (small, large) = (cost(8), cost(64));

        assert!(large < 12 * small, "seed {seed}: {small} bytes for 8 elements, and {large} for 64");
    }
}
