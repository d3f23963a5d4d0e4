//! PKCS #12 stores with contents that `keytool` and `openssl` do not write.

use allocation_counter::measure;
use der::{AnyRef, Encode, Reader, SliceReader, Tag, Tagged};
use zk_proto::tls::KeyStore;

use crate::tls::data::{PASSWORD, assert_fails, connect, demanding_server, read, trusting_root};

/// Has no MAC, which would stop every edit before the code under test.
const STORE: &str = "openssl-no-mac.p12";

/// Presents the store with `new` in place of each DER value that begins with `start`.
fn present_edited(start: &[u8], new: &[u8]) -> Result<(), String> {
    let edited = replace(&read(STORE), start, new).unwrap();
    assert_ne!(edited, read(STORE));
    connect("zk1", trusting_root().identity_store(KeyStore::bytes(edited).password(PASSWORD)), demanding_server())
}

fn replace(values: &[u8], start: &[u8], new: &[u8]) -> der::Result<Vec<u8>> {
    let mut values = SliceReader::new(values)?;
    let mut edited = Vec::new();
    while !values.is_finished() {
        let value: AnyRef<'_> = values.decode()?;
        if value.to_der()?.starts_with(start) {
            edited.extend(new);
        } else {
            let contents = replace(value.value(), start, new).unwrap_or_else(|_| value.value().to_vec());
            edited.extend(encode(value.tag(), &contents));
        }
    }
    Ok(edited)
}

fn encode(tag: Tag, contents: &[u8]) -> Vec<u8> {
    AnyRef::new(tag, contents).unwrap().to_der().unwrap()
}

#[test]
fn the_hash_function_of_pbkdf2_needs_no_null_after_its_name() {
    let hmac = |last: u8| [b"\x06\x08\x2A\x86\x48\x86\xF7\x0D\x02", &[last][..]].concat();
    let sha_256 = encode(Tag::Sequence, &[hmac(9), encode(Tag::Null, &[])].concat());

    assert_eq!(present_edited(&sha_256, &encode(Tag::Sequence, &hmac(9))), Ok(()));
    assert_fails(present_edited(&sha_256, &encode(Tag::Sequence, &hmac(12))), "1.2.840.113549.2.12 is not supported");
}

#[test]
fn a_short_iv_is_damage() {
    let aes_256 = b"\x30\x1D\x06\x09\x60\x86\x48\x01\x65\x03\x04\x01\x2A";
    let triple_des = b"\x06\x08\x2A\x86\x48\x86\xF7\x0D\x03\x07";
    let cipher = [&triple_des[..], &encode(Tag::OctetString, &[0; 7])].concat();

    assert_fails(present_edited(aes_256, &encode(Tag::Sequence, &cipher)), "damaged or truncated");
}

#[test]
fn large_sets_and_deep_nesting_are_damage() {
    let alias = b"\x1E\x0C\0c\0l\0i\0e\0n\0t";
    let values = |count: u8| (0..count).flat_map(|byte| encode(Tag::OctetString, &[byte])).collect::<Vec<_>>();
    let nested = |depth| (0..depth).fold(Vec::new(), |inner, _| encode(Tag::Sequence, &inner));

    assert_eq!(present_edited(alias, &values(32)), Ok(()));
    assert_fails(present_edited(alias, &values(33)), "damaged or truncated");
    assert_eq!(present_edited(alias, &nested(20)), Ok(()));
    assert_fails(present_edited(alias, &nested(40)), "damaged or truncated");
}

#[test]
fn a_claimed_length_reserves_no_memory_wherever_it_stands() {
    const CLAIM: [u8; 5] = [0x84, 0x0F, 0, 0, 0];
    for name in [STORE, "openssl-plain.p12", "keytool.jks"] {
        let whole = read(name);
        for at in 0..whole.len() - CLAIM.len() {
            let mut edited = whole.clone();
            edited[at..][..CLAIM.len()].copy_from_slice(&CLAIM);
            let options = trusting_root().identity_store(KeyStore::bytes(edited).password(PASSWORD));

            let built = measure(|| drop(options.build()));

            assert!(built.bytes_max < 1 << 20, "{name}: {} bytes for a claim at {at}", built.bytes_max);
        }
    }
}
