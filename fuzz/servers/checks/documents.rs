//! JSON documents and URI templates that parse can be written and parsed again without change.
//! Errors about PEM input never quote it.
//!
//! The first input byte selects the parser. The rest is the document.

use std::{fmt::Debug, str, sync::Arc};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use zk_proto::{
    AuthInfo, ConnectString, Server, Servers, SessionId, Zxid,
    acl::Perms,
    recipes::{
        Count, FencingToken, Gzip, Json, Raw, Utf8, ValueCodec,
        discovery::{ServiceInstance, ServiceType, UriPart, UriSpec},
    },
    record::{Acl, ClientInfo, Id, Stat},
    tls::{Tls, TlsBuilder, subject_id},
    wire::Text,
};

/// An error message counts as quoting its PEM input if both share this many consecutive base64
/// characters. The names of PEM objects are shorter, and secrets are longer.
const MIN_QUOTE_BYTES: usize = 24;

/// A limit for gzip that short inputs can exceed.
const MAX_UNPACKED_BYTES: usize = 4096;

/// Checks one input.
pub fn check(data: &[u8]) {
    let Some((&choice, text)) = data.split_first() else { return };
    match choice % 4 {
        0 => check_instance(text),
        1 => {
            check_template(text);
            check_token(text);
        }
        2 => check_json_and_codecs(text),
        _ => check_pem(text),
    }
}

/// Checks the JSON of a service instance, as in Curator's service discovery.
fn check_instance(text: &[u8]) {
    match ServiceInstance::from_json(text) {
        Ok(instance) => {
            assert_eq!(ServiceInstance::from_json(&instance.to_json()).as_ref(), Ok(&instance));
            instance.uri_spec.iter().for_each(check_template_roundtrip);
            // Building the URI must not panic.
            instance.uri(|_| None);
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

fn check_token(text: &[u8]) {
    if let Ok(Ok(token)) = str::from_utf8(text).map(str::parse::<FencingToken>) {
        assert_eq!(token.to_string().parse(), Ok(token));
    }
}

fn check_template(text: &[u8]) {
    let Ok(text) = str::from_utf8(text) else { return };
    match text.parse::<UriSpec>() {
        Ok(spec) => {
            assert_eq!(spec.to_string().parse(), Ok(spec.clone()), "{text:?}");
            check_template_roundtrip(&spec);
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

/// Checks that a template builds the same URI after it is printed and parsed again.
fn check_template_roundtrip(spec: &UriSpec) {
    // A spec that was read from JSON can have variable names that the template syntax cannot
    // express. Such a spec cannot round-trip.
    let is_name = |name: &str| !name.is_empty() && name.trim() == name && !name.contains(['{', '}']);
    if spec.parts().iter().any(|part| part.variable && !is_name(&part.value)) {
        return;
    }
    let again: UriSpec = spec.to_string().parse().expect("a printed template parses");
    // Replaces each variable with `<name>`. One-byte names are left to `UriSpec`, which turns the
    // escapes `{[}` and `{]}` into braces, and omits unknown variables.
    let build = |spec: &UriSpec| spec.build(None, |name| if name.len() > 1 { Some(format!("<{name}>")) } else { None });
    assert_eq!(build(&again), build(spec));
}

fn check_json_and_codecs(text: &[u8]) {
    check_serde_roundtrip::<serde_json::Value>(text);
    check_serde_roundtrip::<Stat>(text);
    check_serde_roundtrip::<Vec<Acl>>(text);
    check_serde_roundtrip::<ClientInfo>(text);
    check_serde_roundtrip::<Id>(text);
    check_serde_roundtrip::<Text>(text);
    check_serde_roundtrip::<ServiceType>(text);
    check_serde_roundtrip::<UriPart>(text);
    check_serde_roundtrip::<UriSpec>(text);
    check_serde_roundtrip::<(Zxid, SessionId)>(text);
    check_serde_roundtrip::<Perms>(text);
    check_serde_roundtrip::<ConnectString>(text);
    check_serde_roundtrip::<Servers>(text);
    check_serde_roundtrip::<Server>(text);
    // `AuthInfo` holds credentials and is only deserialized, so it has no round trip.
    if let Ok(auth) = serde_json::from_slice::<AuthInfo>(text) {
        assert!(!format!("{auth:?}").is_empty());
    }
    let data = Bytes::copy_from_slice(text);
    check_codec_roundtrip(&Json::<serde_json::Value>::default(), &data);
    check_codec_roundtrip(&Count, &data);
    check_codec_roundtrip(&Utf8, &data);
    check_codec_roundtrip(&Raw, &data);
    let gzip = Gzip::new(Raw).max_unpacked_bytes(MAX_UNPACKED_BYTES);
    check_codec_roundtrip(&gzip, &data);
    assert!(gzip.read(&data).unwrap_or_default().len() <= MAX_UNPACKED_BYTES);
}

fn check_serde_roundtrip<T: Serialize + DeserializeOwned + PartialEq + Debug>(text: &[u8]) {
    let Ok(value) = serde_json::from_slice::<T>(text) else { return };
    let written = serde_json::to_vec(&value).expect("a parsed value can be serialized");
    match serde_json::from_slice::<T>(&written) {
        Ok(again) => assert_eq!(again, value, "{}", String::from_utf8_lossy(&written)),
        Err(error) => panic!("{error} in {}", String::from_utf8_lossy(&written)),
    }
}

fn check_codec_roundtrip<C: ValueCodec<Value: PartialEq + Debug>>(codec: &C, data: &Bytes) {
    match codec.read(data) {
        Ok(value) => assert_eq!(codec.read(&codec.write(&value)).as_ref(), Ok(&value)),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

fn check_pem(text: &[u8]) {
    match subject_id(text) {
        Ok(id) => assert!(!id.is_empty()),
        Err(reason) => assert!(!reason.is_empty()),
    }
    #[allow(deprecated, reason = "nothing here needs post-quantum algorithms")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let new = || -> TlsBuilder { Tls::builder().provider(provider.clone()) };
    for builder in [new().roots(text), new().roots(text).identity(text, text), new().roots(text).revocations(text)] {
        let Err(error) = builder.build() else { continue };
        let message = format!("{error} {error:?}");
        let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=".contains(byte);
        let is_quoted =
            |run: &[u8]| run.iter().all(is_base64) && str::from_utf8(run).is_ok_and(|run| message.contains(run));
        assert!(!text.windows(MIN_QUOTE_BYTES).any(is_quoted), "the error quotes its PEM input: {message:?}");
    }
}
