//! Converts node data and stats to the JSON of `--json` and `zk export`.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Map, Value, json};
use zk_proto::record::Stat;

/// Adds data to an object: text or null in the field `data`, binary data in `base64`.
pub(crate) fn put_data(object: &mut Map<String, Value>, data: Option<&[u8]>) {
    let (name, value) = match data {
        None => ("data", Value::Null),
        Some(data) => match std::str::from_utf8(data) {
            Ok(text) => ("data", text.into()),
            Err(_) => ("base64", BASE64_STANDARD.encode(data).into()),
        },
    };
    object.insert(name.into(), value);
}

/// Reads the data that [`put_data`] has written.
pub(crate) fn data(object: &Map<String, Value>) -> Result<Option<Vec<u8>>, &'static str> {
    match (object.get("data"), object.get("base64")) {
        (Some(Value::String(text)), None) => Ok(Some(text.as_bytes().to_vec())),
        (None, Some(Value::String(text))) => BASE64_STANDARD.decode(text).map(Some).map_err(|_| "bad base64"),
        (None | Some(Value::Null), None) => Ok(None),
        (Some(_), Some(_)) => Err("either \"data\" or \"base64\", not both"),
        (_, Some(_)) => Err("\"base64\" must be a string"),
        (Some(_), None) => Err("\"data\" must be a string or null"),
    }
}

pub(crate) fn stat(stat: &Stat) -> Value {
    Value::Object(fields(stat).into_iter().map(|(name, value)| (name.into(), value)).collect())
}

/// Returns a node's stat, with ZooKeeper's names of the fields. Counters are numbers, ids are
/// strings.
pub(crate) fn fields(stat: &Stat) -> [(&'static str, Value); 11] {
    [
        ("czxid", stat.czxid.to_string().into()),
        ("mzxid", stat.mzxid.to_string().into()),
        ("pzxid", stat.pzxid.to_string().into()),
        ("ctime", crate::text::utc(stat.ctime).into()),
        ("mtime", crate::text::utc(stat.mtime).into()),
        ("version", json!(stat.version)),
        ("cversion", json!(stat.cversion)),
        ("aversion", json!(stat.aversion)),
        ("ephemeralOwner", stat.ephemeral_owner.to_string().into()),
        ("dataLength", json!(stat.data_length)),
        ("numChildren", json!(stat.num_children)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_data_survives_a_round_trip() {
        for original in [None, Some(&b""[..]), Some(b"text"), Some("größe".as_bytes()), Some(b"\xff\x00")] {
            let mut object = Map::new();
            put_data(&mut object, original);
            assert_eq!(data(&object), Ok(original.map(<[u8]>::to_vec)));
        }
    }

    #[test]
    fn invalid_data_is_refused() {
        for bad in [r#"{"data":1}"#, r#"{"base64":"!"}"#, r#"{"base64":null}"#, r#"{"data":"a","base64":"YQ=="}"#] {
            let Value::Object(object) = serde_json::from_str(bad).unwrap() else { panic!("{bad}") };
            assert!(data(&object).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_object_without_either_field_has_null_data() {
        assert_eq!(data(&Map::new()), Ok(None));
    }
}
