//! Any bytes are read as a key store and as an encrypted key, or refused by a message that is one
//! line and does not show the password.

use std::sync::Arc;

use zk_proto::tls::{KeyStore, Tls};

use super::stores::FILES;

/// The password of the seeds.
const PASSWORD: &str = "swordfish-and-chips";

/// Checks one input.
pub fn check(data: &[u8]) {
    // An integer of three bytes may ask for a million iterations, which a fuzzer takes for a hang.
    if data.windows(3).any(|bytes| matches!(bytes, [0x02, 3, 0x01..=0x2D])) {
        return;
    }
    #[allow(deprecated, reason = "nothing here needs post-quantum algorithms")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let trusting = || Tls::builder().provider(provider.clone()).roots(&FILES["root.pem"]).accept_common_name();
    // Without a password, the hash of a JKS store does not stop changed bytes.
    let store = KeyStore::bytes(data);
    for builder in [
        trusting().roots_store(store.clone()),
        trusting().identity_store(store.clone()).key_password(PASSWORD),
        trusting().identity_store(store.password(PASSWORD).alias("client")),
        trusting().identity(&FILES["client.pem"], data).key_password(PASSWORD),
    ] {
        let Err(error) = builder.build() else { continue };
        let message = error.to_string();
        assert!(!message.contains(PASSWORD) && !message.contains(char::is_control), "{message:?}");
    }
}
