//! The scenario in which the server gets a new key. It starts its own KDC and server.
//!
//! After the key change, the server refuses all tickets that were issued before. A `Gssapi` with a
//! keytab caches its tickets in memory, shared with its clones, and replaces a refused ticket. If
//! it names a cache file instead, it must not replace the ticket, because the file is the user's.

use std::{fs, path::Path, process::Command, sync::Arc};

use zk_gssapi::Gssapi;
use zk_proto::client::Builder;
use zk_testing::ensemble::{self, Kdc};

use crate::{
    Adapter,
    realm::{HOUR, MINUTE, Realm, SERVICE},
    scenarios::auth_failure_in_time,
};

pub(crate) async fn a_refused_ticket_is_replaced_once_and_only_in_an_in_memory_cache(
    adapter: impl Adapter,
    realm: &Realm,
) {
    let kdc = Kdc::start().unwrap();
    fs::copy(kdc.configuration(), realm.directory.join("krb5.conf")).unwrap();
    kdc.add(SERVICE, HOUR).unwrap();
    kdc.add("app", HOUR).unwrap();
    let server_keytab = kdc.keytab("server.keytab", &[SERVICE]).unwrap();
    let keytab = kdc.keytab("app.keytab", &["app"]).unwrap();
    let server = ensemble::Builder::new().kerberos(&kdc, SERVICE, &server_keytab).required_sasl().start().unwrap();
    let servers = server.connect_string();
    let new_gssapi = || Gssapi::new().host("localhost").keytab(&keytab);

    // Two clients get tickets for the original key, and stay connected.
    let with_memory_cache = adapter.connect(&servers, new_gssapi()).await.unwrap();
    let with_file_cache = adapter.connect(&servers, new_gssapi().ticket_cache(realm.default_cache())).await.unwrap();
    // The library has filled this cache file from the keytab, during that login.
    let default_cache_before = fs::read(realm.default_cache()).unwrap();
    // Two more `Gssapi` values cache such tickets. Each connects again after one key change.
    let with_old_tickets = [new_gssapi(), new_gssapi()];
    for gssapi in &with_old_tickets {
        adapter.connect(&servers, gssapi.clone()).await.unwrap().close().await.unwrap();
    }
    let [for_first_change, for_second_change] = with_old_tickets;

    // First key change: the server gets the new key.
    server.stop().unwrap();
    fs::remove_file(&server_keytab).unwrap();
    change_server_key(&kdc, &server_keytab);
    server.start_again().unwrap();

    // The server refuses the old tickets. Clients with an in-memory cache replace them.
    with_memory_cache.exists("/").timeout(MINUTE).await.unwrap();
    assert_eq!(with_memory_cache.metrics().sessions, 1);
    adapter.connect(&servers, for_first_change).await.unwrap();
    // The client with the cache file keeps its refused ticket, so its session ends. The timeout
    // runs on the other client, which stays alive.
    auth_failure_in_time(&with_file_cache, &with_memory_cache).await;
    assert!(fs::read(realm.default_cache()).unwrap() == default_cache_before);

    // Second key change: the server does not get this key, so it refuses new tickets too.
    change_server_key(&kdc, &realm.directory.join("undelivered.keytab"));
    // A client with a cached ticket connects twice: with that ticket, and then with a new one. A
    // client whose first ticket is already new gives up after one attempt.
    for (gssapi, expected_attempts) in [(for_second_change, 2), (new_gssapi(), 1)] {
        let client = Builder::new(&servers).unwrap().with_runtime(adapter).sasl(Arc::new(gssapi)).connect_lazy();
        auth_failure_in_time(&client, &with_memory_cache).await;
        assert_eq!(client.metrics().dials, expected_attempts);
    }
}

/// Gives the server's principal a random key, and writes it to a keytab.
fn change_server_key(kdc: &Kdc, keytab: &Path) {
    let query = format!("ktadd -k {} {SERVICE}", keytab.display());
    let path = format!("{}:/usr/sbin", std::env::var("PATH").unwrap());
    let mut command = Command::new("kadmin.local");
    command.env("PATH", path).envs(kdc.environment()).args(["-r", "EXAMPLE.COM", "-q", &query]);
    assert!(command.output().unwrap().status.success() && keytab.exists());
}
