//! JSON and templates that are understood are written so that they read the same; and PEM is read,
//! or refused without a word of it in the message.
//!
//! The first byte of the input chooses what the others are.

use std::{fmt::Debug, str, sync::Arc};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use zk_proto::{
    AuthInfo, ConnectString, Server, Servers, SessionId, Zxid,
    acl::Perms,
    recipes::{
        Count, Gzip, Json, Raw, Utf8, ValueCodec,
        discovery::{ServiceInstance, ServiceType, UriPart, UriSpec},
    },
    record::{Acl, ClientInfo, Id, Stat},
    tls::{Tls, TlsBuilder, subject_id},
    wire::Text,
};

/// The longest run of letters and digits that a message may repeat from a PEM text: names of
/// objects are shorter, and secrets are longer.
const REPEATED_BYTES: usize = 24;

/// A limit for gzip that short inputs can pass.
const UNPACKED_BYTES: usize = 4096;

/// Checks one input.
pub fn check(data: &[u8]) {
    let Some((&choice, text)) = data.split_first() else { return };
    match choice % 4 {
        0 => instance(text),
        1 => template(text),
        2 => json(text),
        _ => pem(text),
    }
}

fn instance(text: &[u8]) {
    match ServiceInstance::from_json(text) {
        Ok(instance) => {
            assert_eq!(ServiceInstance::from_json(&instance.to_json()).as_ref(), Ok(&instance));
            instance.uri_spec.iter().for_each(prints_what_it_builds);
            instance.uri(|_| None);
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

fn template(text: &[u8]) {
    let Ok(text) = str::from_utf8(text) else { return };
    match text.parse::<UriSpec>() {
        Ok(spec) => {
            assert_eq!(spec.to_string().parse(), Ok(spec.clone()), "{text:?}");
            prints_what_it_builds(&spec);
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

/// Checks that a template builds the same when it is printed and read again.
fn prints_what_it_builds(spec: &UriSpec) {
    // Another program may have written names that no template can contain.
    let is_name = |name: &str| !name.is_empty() && name.trim() == name && !name.contains(['{', '}']);
    if spec.parts().iter().any(|part| part.variable && !is_name(&part.value)) {
        return;
    }
    let again: UriSpec = spec.to_string().parse().expect("a template is printed as one");
    let build = |spec: &UriSpec| spec.build(None, |name| Some(format!("<{name}>")).filter(|_| name.len() > 1));
    assert_eq!(build(&again), build(spec));
}

fn json(text: &[u8]) {
    survives::<serde_json::Value>(text);
    survives::<Stat>(text);
    survives::<Vec<Acl>>(text);
    survives::<ClientInfo>(text);
    survives::<Id>(text);
    survives::<Text>(text);
    survives::<ServiceType>(text);
    survives::<UriPart>(text);
    survives::<UriSpec>(text);
    survives::<(Zxid, SessionId)>(text);
    survives::<Perms>(text);
    survives::<ConnectString>(text);
    survives::<Servers>(text);
    survives::<Server>(text);
    // Credentials are read, and never written.
    if let Ok(auth) = serde_json::from_slice::<AuthInfo>(text) {
        assert!(!format!("{auth:?}").is_empty());
    }
    let data = Bytes::copy_from_slice(text);
    reads_what_it_writes(&Json::<serde_json::Value>::default(), &data);
    reads_what_it_writes(&Count, &data);
    reads_what_it_writes(&Utf8, &data);
    reads_what_it_writes(&Raw, &data);
    let gzip = Gzip::new(Raw).max_unpacked_bytes(UNPACKED_BYTES);
    reads_what_it_writes(&gzip, &data);
    assert!(gzip.read(&data).unwrap_or_default().len() <= UNPACKED_BYTES);
}

fn survives<T: Serialize + DeserializeOwned + PartialEq + Debug>(text: &[u8]) {
    let Ok(value) = serde_json::from_slice::<T>(text) else { return };
    let written = serde_json::to_vec(&value).expect("what was read can be written");
    match serde_json::from_slice::<T>(&written) {
        Ok(again) => assert_eq!(again, value, "{}", String::from_utf8_lossy(&written)),
        Err(error) => panic!("{error} in {}", String::from_utf8_lossy(&written)),
    }
}

fn reads_what_it_writes<C: ValueCodec<Value: PartialEq + Debug>>(codec: &C, data: &Bytes) {
    match codec.read(data) {
        Ok(value) => assert_eq!(codec.read(&codec.write(&value)).as_ref(), Ok(&value)),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

fn pem(text: &[u8]) {
    assert!(subject_id(text).map_or_else(|why| !why.is_empty(), |id| !id.is_empty()));
    #[allow(deprecated, reason = "nothing here needs post-quantum algorithms")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let new = || -> TlsBuilder { Tls::builder().provider(provider.clone()) };
    for builder in [new().roots(text), new().roots(text).identity(text, text), new().roots(text).revocations(text)] {
        let Err(error) = builder.build() else { continue };
        let message = format!("{error} {error:?}");
        let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=".contains(byte);
        let is_repeated =
            |run: &[u8]| run.iter().all(is_word) && str::from_utf8(run).is_ok_and(|run| message.contains(run));
        assert!(!text.windows(REPEATED_BYTES).any(is_repeated), "{message:?} repeats its text");
    }
}
