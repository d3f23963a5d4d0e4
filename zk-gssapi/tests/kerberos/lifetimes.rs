//! The scenarios in which tickets expire and the KDC is unavailable.
//!
//! The client logs in on every connection, so `proxy.cut()` forces a new login.

use std::{assert_matches, fs, net::TcpListener, sync::Arc, time::Duration};

use zk_gssapi::Gssapi;
use zk_proto::client::{Builder, Client, Error, ErrorKind};

use crate::{
    Adapter,
    realm::{ClosedPort, MINUTE, Realm, SHORT_LIFETIME, replace_kdc},
    scenarios::{auth_failure_in_time, start_proxy},
};

/// Its tickets last `SHORT_LIFETIME`.
const SHORT_LIVED_PRINCIPAL: &str = "short@EXAMPLE.COM";
const ONE_MINUTE_PRINCIPAL: &str = "minute@EXAMPLE.COM";
/// The only principal in the default keytab, which `Gssapi::new()` uses. Its tickets last a minute.
const DEFAULT_KEYTAB_PRINCIPAL: &str = "keyed@EXAMPLE.COM";

/// An age at which a one-minute ticket is still valid, but due for a refresh. A login starts the
/// refresh once half of the lifetime has passed.
const REFRESH_DUE: Duration = Duration::from_secs(36);

/// Waits until two more connections have failed, none of which may end the session.
pub(crate) async fn wait_for_retries(client: &Client) {
    let before = client.metrics().links_failed;
    let failed = async {
        while client.metrics().links_failed < before + 2 {
            assert_eq!(client.sleep(Duration::from_millis(50)).await, Ok(()));
            assert_eq!(client.auth_failure(), None);
        }
        Ok::<_, Error>(())
    };
    client.timeout(MINUTE, failed).await.unwrap();
}

pub(crate) async fn clients_recover_after_their_tickets_expire_during_a_kdc_outage(
    adapter: impl Adapter,
    realm: &Realm,
) {
    let [cache, filled_by_keytab] = ["cache", "filled"].map(|name| realm.directory.join(name));
    let run_kinit = || realm.kinit_into("minute", &cache);
    let by_keytab = || Gssapi::new().keytab(&realm.keytab).principal(ONE_MINUTE_PRINCIPAL);
    let config_without_keytab = Gssapi::new().ticket_cache(&cache);
    let configs_with_keytab = || {
        [
            by_keytab(),
            by_keytab().ticket_cache(&filled_by_keytab),
            Gssapi::new(),
            Gssapi::new().principal(DEFAULT_KEYTAB_PRINCIPAL),
        ]
    };
    run_kinit();
    let (proxy, servers) = start_proxy(realm);
    realm.fill_default_keytab();
    let mut clients = Vec::new();
    for gssapi in std::iter::once(config_without_keytab).chain(configs_with_keytab()) {
        clients.push(adapter.connect(&servers, gssapi).await.unwrap());
    }

    let configuration = realm.directory.join("krb5.conf");
    let closed = ClosedPort::new();
    let original_config = closed.set_as_kdc_in(&configuration);

    clients[0].sleep(MINUTE + Duration::from_secs(2)).await.unwrap();
    proxy.cut();

    for client in &clients {
        wait_for_retries(client).await;
    }
    // With a keytab, even a first login treats the outage as a connection error, which can be
    // retried.
    for gssapi in configs_with_keytab() {
        let builder = Builder::new(&realm.servers).unwrap().with_runtime(adapter).fail_fast();
        let error = builder.sasl(Arc::new(gssapi)).connect().await.unwrap_err();
        assert!(
            matches!(error.kind(), ErrorKind::Connect(_)) && error.to_string().contains("Cannot contact any KDC"),
            "{error}"
        );
    }

    // Once the KDC is back, every client recovers. The one without a keytab cannot get new tickets
    // by itself, so `kinit` refills its cache.
    fs::write(&configuration, original_config).unwrap();
    run_kinit();
    for client in &clients {
        client.exists("/").timeout(MINUTE).await.unwrap();
    }
}

pub(crate) async fn a_refused_key_ends_the_session(adapter: impl Adapter, realm: &Realm) {
    let keytab = realm.directory.join("keytab");
    let mut keys = fs::read(&realm.keytab).unwrap();
    fs::write(&keytab, &keys).unwrap();
    let (proxy, servers) = start_proxy(realm);
    let gssapi = Gssapi::new().keytab(&keytab).principal(SHORT_LIVED_PRINCIPAL).ticket_cache(realm.default_cache());
    let client = adapter.connect(&servers, gssapi).await.unwrap();

    // A login needs the key only to get new tickets, so let the old ones expire. They remain in the
    // ticket cache.
    corrupt_keys(&mut keys, b"short");
    fs::write(&keytab, &keys).unwrap();
    client.sleep(SHORT_LIFETIME + Duration::from_secs(1)).await.unwrap();
    proxy.cut();

    let text = auth_failure_in_time(&client, &client).await;
    // The message reports the failure to get new tickets, not the expiry of the old ones.
    assert!(text.contains("no tickets") && !text.contains("expired"), "{text}");
}

/// Flips a bit in each key of `user`.
fn corrupt_keys(keytab: &mut [u8], user: &[u8]) {
    /// The name type, date, version, cipher and key length of a keytab entry.
    const BYTES_BETWEEN_NAME_AND_KEY: usize = 13;
    let name_offsets: Vec<_> = (0..keytab.len()).filter(|at| keytab[*at..].starts_with(user)).collect();
    for name_offset in name_offsets {
        keytab[name_offset + user.len() + BYTES_BETWEEN_NAME_AND_KEY] ^= 1;
    }
}

/// Returns three configurations that get one-minute tickets: from a named keytab, from a named
/// keytab with a cache file, and from the default keytab.
fn keytab_configs(realm: &Realm) -> [Gssapi; 3] {
    realm.fill_default_keytab();
    let named = || Gssapi::new().keytab(&realm.keytab).principal(ONE_MINUTE_PRINCIPAL);
    [named(), named().ticket_cache(realm.directory.join("filled")), Gssapi::new()]
}

/// Connects with each configuration, and panics if a login takes over 8 s. The GSS library waits
/// longer than that for a silent KDC, so a login that waits for the KDC fails the test.
async fn connect_each(adapter: impl Adapter, realm: &Realm, configs: &[Gssapi]) -> Vec<Client> {
    let mut clients = Vec::new();
    for gssapi in configs {
        let builder = Builder::new(&realm.servers).unwrap().with_runtime(adapter).sasl(Arc::new(gssapi.clone()));
        let connected = builder.connect_timeout(Duration::from_secs(8)).connect().await;
        clients.push(connected.unwrap_or_else(|error| panic!("{gssapi:?}: {error}")));
    }
    clients
}

pub(crate) async fn silent_kdcs_do_not_delay_a_login_with_valid_tickets(adapter: impl Adapter, realm: &Realm) {
    let configs = keytab_configs(realm);
    let clients = connect_each(adapter, realm, &configs).await;
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    replace_kdc(&realm.directory.join("krb5.conf"), silent.local_addr().unwrap());
    clients[0].sleep(REFRESH_DUE).await.unwrap();

    // Leave one login blocked in the GSS library, which must not hold up the others. It names
    // another server's principal, for which it has no ticket, so it has to ask the silent KDC.
    let elsewhere = configs[0].clone().service_principal("zookeeper/elsewhere@EXAMPLE.COM");
    let blocked = clients[0].timeout(Duration::from_secs(1), adapter.connect(&realm.servers, elsewhere)).await;
    assert_matches!(blocked.unwrap_err().kind(), ErrorKind::TimedOut { .. });

    // `connect_each` asserts that no login is delayed. The first round starts the refreshes, and
    // the second runs while they block.
    for _ in 0..2 {
        connect_each(adapter, realm, &configs).await;
    }
}

pub(crate) async fn a_login_refreshes_old_tickets_in_the_background(adapter: impl Adapter, realm: &Realm) {
    let configs = keytab_configs(realm);
    let clients = connect_each(adapter, realm, &configs).await;
    clients[0].sleep(REFRESH_DUE).await.unwrap();

    // These logins start the refreshes.
    connect_each(adapter, realm, &configs).await;

    // Give the refreshes 15 s to finish, and then make the KDC unreachable. The original tickets
    // have expired after 36 + 15 + 15 = 66 s, so the logins succeed only with refreshed ones.
    clients[0].sleep(MINUTE / 4).await.unwrap();
    let closed = ClosedPort::new();
    closed.set_as_kdc_in(&realm.directory.join("krb5.conf"));
    clients[0].sleep(MINUTE / 4).await.unwrap();
    connect_each(adapter, realm, &configs).await;
}
