//! Loading any bytes as a key store or an encrypted key either succeeds, or fails with a one-line
//! message that does not contain the password.

use std::sync::Arc;

use zk_proto::tls::{KeyStore, Tls};

use crate::stores::FILES;

/// The password of the key files in the seed corpus.
const PASSWORD: &str = "swordfish-and-chips";

/// Checks one input.
pub fn check(data: &[u8]) {
    // Skip inputs that may ask for so many key derivation iterations that the fuzzer would report a
    // hang. The pattern is a DER integer (tag 0x02, length 3) from 0x010000 to 0x2DFFFF. Larger
    // counts are harmless, because the parser refuses more than 3,000,000 (0x2DC6C0) at once.
    if data.windows(3).any(|bytes| matches!(bytes, [0x02, 3, 0x01..=0x2D])) {
        return;
    }
    #[allow(deprecated, reason = "nothing here needs post-quantum algorithms")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let with_roots = || Tls::builder().provider(provider.clone()).roots(&FILES["root.pem"]).accept_common_name();
    // Without a password, a JKS store's hash is not verified, so mutated bytes reach the parser.
    let store = KeyStore::bytes(data);
    for builder in [
        with_roots().roots_store(store.clone()),
        with_roots().identity_store(store.clone()).key_password(PASSWORD),
        with_roots().identity_store(store.password(PASSWORD).alias("client")),
        with_roots().identity(&FILES["client.pem"], data).key_password(PASSWORD),
    ] {
        let Err(error) = builder.build() else { continue };
        let message = error.to_string();
        assert!(!message.contains(PASSWORD) && !message.contains(char::is_control), "{message:?}");
    }
}
