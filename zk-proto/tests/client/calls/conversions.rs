//! Conversions of the values that programs pass to other crates and services.

use zk_proto::request::Children;

use crate::prelude::*;

#[test]
fn children_convert_to_strings_and_to_json_in_their_order() {
    let children = Children::from_iter(["b", "a \"quoted\""]);

    assert_eq!(serde_json::to_string(&children).unwrap(), r#"["b","a \"quoted\""]"#);
    assert_eq!(Vec::from(children), ["b", "a \"quoted\""]);
}

#[test]
fn a_fencing_token_survives_text_and_json() {
    let token = FencingToken(u64::MAX);

    assert_eq!(token.to_string().parse(), Ok(token));
    assert_eq!(serde_json::to_string(&token).unwrap(), "18446744073709551615");
    assert_eq!(serde_json::from_str::<FencingToken>("18446744073709551615").unwrap(), token);
    for invalid in ["", "-1", "0x10", "18446744073709551616"] {
        assert!(invalid.parse::<FencingToken>().is_err(), "{invalid:?}");
    }
}
