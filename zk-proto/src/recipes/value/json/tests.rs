//! Tests the [`Json`] codec. As a `ValueCodec`, it stores a value as one JSON document. As a
//! `ReleaseCodec`, it splits the value into the named settings of a *release*, which is a version
//! of a configuration.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::*;

#[derive(Debug, Deserialize, PartialEq, Serialize)]
struct Login {
    user: String,
    password: String,
}

fn login() -> Login {
    Login { user: "bob".into(), password: "4711".into() }
}

#[test]
fn a_value_survives_a_round_trip() {
    let codec = Json::new();
    let data = ValueCodec::write(&codec, &login());
    assert_eq!(data, r#"{"user":"bob","password":"4711"}"#);
    assert_eq!(ValueCodec::read(&codec, &data), Ok(login()));
}

#[test]
fn each_field_is_a_setting_of_a_release() {
    let codec = Json::new();
    let settings = ReleaseCodec::write(&codec, &login());
    assert_eq!(settings, Settings::from([("password".into(), "\"4711\"".into()), ("user".into(), "\"bob\"".into())]));
    assert_eq!(ReleaseCodec::read(&codec, &settings), Ok(login()));
    // A number has no fields.
    assert!(ReleaseCodec::try_write(&Json::new(), &7).is_err());
}

/// The value may be a secret, like the password 4711 here.
#[test]
fn errors_do_not_contain_the_invalid_value() {
    for (data, expected) in [
        ("{", "EOF while parsing an object at line 1 column 1"),
        (r#"{"user":"bob"}"#, "missing field `password`"),
        (r#"{"user":"bob","password":4711}"#, "invalid type: integer, expected a string at line 1"),
        // The codec cuts the value out of serde's message, up to ", expected ". A value that
        // contains those words must not end the cut early.
        (r#""swordfish, expected 4711""#, "invalid type: string, expected struct Login"),
    ] {
        let error = ValueCodec::read(&Json::<Login>::new(), &data.into()).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("4711"), "{error}");
    }
}

#[test]
fn writing_fails_if_json_cannot_represent_the_value() {
    // A JSON key cannot be a list.
    let keys = BTreeMap::from([(vec![1], 2)]);
    assert!(ValueCodec::try_write(&Json::new(), &keys).is_err());
}
