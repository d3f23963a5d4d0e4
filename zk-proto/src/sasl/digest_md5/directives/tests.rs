//! Tests the parser of DIGEST-MD5 messages, which are lists of *directives* such as
//! `name=value,name="value"` (RFC 2831).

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
        // Within quotes, a backslash is dropped, and the next character is taken literally.
        (r#"a="\"\\,x\y""#, vec![pair("a", r#""\,xy"#)]),
        ("a=\"\"", vec![pair("a", "")]),
        ("realm=\"é\"", vec![pair("realm", "é")]),
    ];
    for (text, expected) in table {
        assert_eq!(parsed(text), Ok(expected), "{text}");
    }
}

#[test]
fn malformed_lists_are_rejected() {
    let missing_name_or_value = ["a", "=b", "a="];
    let missing_comma = ["a=b c", "a=\"b\"c", "a=b;c=d"];
    let unclosed_quote = ["a=\"b", "a=\"b\\"];
    let invalid_name = ["a b=c", "é=c", "\0"];
    for text in missing_name_or_value.into_iter().chain(missing_comma).chain(unclosed_quote).chain(invalid_name) {
        assert_eq!(parsed(text), Err(Malformed), "{text}");
    }
    // Well-formed, but the name and quotes take it over the size limit.
    assert_eq!(parsed(&format!("a=\"{}\"", "x".repeat(LIMIT_BYTES))), Err(Malformed));
}

#[test]
fn once_rejects_a_duplicate_name() {
    // Names ignore case, so `A` duplicates `a`.
    let directives = Directives::parse(b"a=1,b=2,A=3").unwrap();
    assert_eq!(directives.once("a"), Err(Malformed));
    assert_eq!(directives.once("b"), Ok(Some(&b"2"[..])));
    assert_eq!(directives.once("c"), Ok(None));
    assert_eq!(directives.all("a").count(), 2);
}
