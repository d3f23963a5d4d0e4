//! Tests parsing, printing and expanding a [`UriSpec`]: the template of a service instance's URI,
//! such as `{scheme}://{address}:{port}`. `{[}` and `{]}` are the escapes for literal braces.

use super::*;

#[test]
fn variables_are_those_of_the_instance_and_of_the_caller() {
    struct Case<'a> {
        spec: &'a str,
        instance: &'a ServiceInstance,
        expected: &'a str,
    }
    let plain = ServiceInstance::new("svc", "id1").address("10.0.0.7").port(80);
    let encrypted = plain.clone().ssl_port(443).service_type(ServiceType::DynamicSequential);
    let [v6, zoned, bracketed] = ["fd00::7", "fe80::7%eth0", "[::1]"].map(|address| plain.clone().address(address));
    // An IPv6 address gets brackets where it is a host: after `//` or `@`, or before `:`. Unset
    // variables expand to nothing.
    let cases = [
        Case {
            spec: "{scheme}://{address}:{port}/?from={address}",
            instance: &v6,
            expected: "http://[fd00::7]:80/?from=fd00::7",
        },
        Case {
            spec: "{address}:{port} //{address}/ u@{address}",
            instance: &v6,
            expected: "[fd00::7]:80 //[fd00::7]/ u@[fd00::7]",
        },
        Case { spec: "//[{address}]:{port}", instance: &v6, expected: "//[fd00::7]:80" },
        // The `%` before a zone is escaped as `%25` (RFC 6874).
        Case { spec: "//{address}", instance: &zoned, expected: "//[fe80::7%25eth0]" },
        Case { spec: "//{address}", instance: &bracketed, expected: "//[::1]" },
        Case { spec: "//{address}:{port}", instance: &plain, expected: "//10.0.0.7:80" },
        Case { spec: "{scheme}://foo.com:{port}", instance: &plain, expected: "http://foo.com:80" },
        // The scheme is `https` if the instance has an SSL port.
        Case { spec: "{scheme}://foo.com:{ssl-port}", instance: &encrypted, expected: "https://foo.com:443" },
        Case { spec: "{ address }/{name}/{id}{nobody}", instance: &plain, expected: "10.0.0.7/svc/id1" },
        Case { spec: "{[}{]}{service-type}", instance: &encrypted, expected: "{}dynamic_sequential" },
        // The registration time is 0 until the caller sets it.
        Case { spec: "{registration-time-utc}{ssl-port}", instance: &plain, expected: "0" },
        Case { spec: "", instance: &plain, expected: "" },
    ];
    for Case { spec, instance, expected } in cases {
        let spec: UriSpec = spec.parse().unwrap();
        assert_eq!(spec.build(Some(instance), |_| None), expected, "{spec}");
    }

    // Without an instance, the scheme is `http` and `name` is unset. The caller supplies `user`.
    let spec: UriSpec = "{scheme}/{name}/{user}".parse().unwrap();
    let user = |name: &str| (name == "user").then(|| "ann".to_string());
    assert_eq!(spec.build(None, user), "http//ann");
    assert_eq!(spec.to_string(), "{scheme}/{name}/{user}");
}

#[test]
fn braces_must_match() {
    let table = [
        ("a{b{c}}", UriSpecError::Nested { at: 3 }),
        ("a}b", UriSpecError::NotOpen { at: 1 }),
        ("{a}}", UriSpecError::NotOpen { at: 3 }),
        ("a{b", UriSpecError::NotClosed),
    ];
    for (text, expected) in table {
        assert_eq!(text.parse::<UriSpec>(), Err(expected), "{text}");
    }
}

/// Returns all strings of up to six characters, made of braces, spaces, `a` and `[`.
fn texts() -> Vec<String> {
    let mut texts = vec![String::new()];
    let mut begin = 0;
    for _ in 0..6 {
        // `texts[begin..end]` are the longest strings so far. Extend each by one character.
        let end = texts.len();
        for index in begin..end {
            texts.extend(['{', '}', ' ', 'a', '['].map(|next| format!("{}{next}", texts[index])));
        }
        begin = end;
    }
    texts
}

#[test]
fn templates_survive_a_round_trip() {
    for text in texts() {
        let Ok(spec) = text.parse::<UriSpec>() else { continue };
        assert_eq!(spec.to_string().parse(), Ok(spec), "{text:?}");
    }
}

#[test]
fn braces_that_another_client_wrote_as_text_stay_text() {
    // A node stores a template as a JSON list of parts, so a text part can contain any braces.
    // Printing must escape them, or parsing would take them for a variable.
    for text in texts() {
        let spec = UriSpec { parts: vec![UriPart { value: text.clone(), variable: false }] };
        let again: UriSpec = spec.to_string().parse().unwrap();
        assert_eq!(again.build(None, |_| None), text);
    }
}
