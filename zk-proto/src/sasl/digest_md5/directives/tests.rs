//! Unit tests of `sasl::digest_md5::directives`.

use alloc::{format, vec};

use super::*;

fn parsed(text: &str) -> Result<Vec<Directive>, Malformed> {
    Directives::parse(text.as_bytes()).map(|directives| directives.0)
}

fn pair(name: &str, value: &str) -> Directive {
    (name.into(), value.into())
}

#[test]
fn whitespace_quotes_and_empty_elements_are_accepted() {
    let table = [
        ("", vec![]),
        ("a=b", vec![pair("a", "b")]),
        ("a=b,c=\"d\"", vec![pair("a", "b"), pair("c", "d")]),
        (" a = b , , c=\"d,e=f\" ,", vec![pair("a", "b"), pair("c", "d,e=f")]),
        (r#"a="\"\\,x\y""#, vec![pair("a", "\"\\,xy")]),
        ("a=\"\"", vec![pair("a", "")]),
        ("realm=\"é\"", vec![pair("realm", "é")]),
    ];
    for (text, expected) in table {
        assert_eq!(parsed(text), Ok(expected), "{text}");
    }
}

#[test]
fn malformed_lists_are_rejected() {
    for text in ["a", "=b", "a=", "a=b c", "a=\"b", "a=\"b\\", "a=\"b\"c", "a b=c", "é=c", "a=b;c=d", "\0"] {
        assert_eq!(parsed(text), Err(Malformed), "{text}");
    }
    assert_eq!(parsed(&format!("a=\"{}\"", "x".repeat(LIMIT_BYTES))), Err(Malformed));
}

#[test]
fn once_rejects_a_duplicate_name() {
    let directives = Directives::parse(b"a=1,b=2,A=3").unwrap();
    assert_eq!(directives.once("a"), Err(Malformed));
    assert_eq!(directives.once("b"), Ok(Some(&b"2"[..])));
    assert_eq!(directives.once("c"), Ok(None));
    assert_eq!(directives.all("a").count(), 2);
}
