//! Loading any bytes as a key store or an encrypted key either succeeds, or fails with a one-line
//! message that does not contain the password.

use std::sync::Arc;

use zk_proto::tls::{KeyStore, Tls};

use crate::stores::FILES;

/// The password of the seeds.
const PASSWORD: &str = "swordfish-and-chips";

/// Checks one input.
pub fn check(data: &[u8]) {
    // Skip three-byte DER integers (tag 0x02). One may request a million key derivation iterations,
    // which the fuzzer would report as a hang.
    // Those whose first byte is above 0x2D need no skipping: they exceed the parser's limit of
    // 3,000,000 iterations, so it refuses them at once.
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
