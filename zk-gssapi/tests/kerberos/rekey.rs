//! The scenario in which the server gets a new key. It starts its own KDC and server.
//!
//! A *login* is a `Gssapi` configuration. It keeps its tickets in memory, unless it names a cache
//! file.

use std::{fs, path::Path, process::Command, sync::Arc};

use zk_gssapi::Gssapi;
use zk_proto::client::Builder;
use zk_testing::ensemble::{self, Kdc};

use crate::{
    Adapter,
    realm::{HOUR, MINUTE, Realm, SERVICE},
    scenarios::wait_for_auth_failure,
};

pub(crate) async fn a_refused_ticket_is_replaced_once_and_only_in_the_clients_own_cache(
    adapter: impl Adapter,
    realm: &Realm,
) {
    let kdc = Kdc::start().unwrap();
    // Point this process's Kerberos configuration at the new KDC.
    fs::copy(kdc.configuration(), realm.directory.join("krb5.conf")).unwrap();
    kdc.add(SERVICE, HOUR).unwrap();
    kdc.add("app", HOUR).unwrap();
    let server_keytab = kdc.keytab("server.keytab", &[SERVICE]).unwrap();
    let keytab = kdc.keytab("app.keytab", &["app"]).unwrap();
    let server = ensemble::Builder::new().kerberos(&kdc, SERVICE, &server_keytab).required_sasl().start().unwrap();
    let servers = server.connect_string();
    let login = || Gssapi::new().host("localhost").keytab(&keytab);

    // Before any key change, four logins get tickets. Two of the clients stay connected.
    let running = adapter.connect(&servers, login()).await.unwrap();
    let with_default_cache = adapter.connect(&servers, login().ticket_cache(realm.default_cache())).await.unwrap();
    // The library has filled this cache file from the keytab, during that login.
    let users_tickets = fs::read(realm.default_cache()).unwrap();
    let used_before = [login(), login()];
    for gssapi in &used_before {
        adapter.connect(&servers, gssapi.clone()).await.unwrap().close().await;
    }
    // `reused` connects again after the first key change, and `refused_twice` after the second.
    let [reused, refused_twice] = used_before;

    // First key change: the server gets the new key.
    server.stop().unwrap();
    fs::remove_file(&server_keytab).unwrap();
    change_server_key(&kdc, &server_keytab);
    server.start_again().unwrap();

    // The server refuses the old tickets. Logins with an in-memory cache replace them.
    running.exists("/").resend().timeout(MINUTE).await.unwrap();
    // The client has kept its first session.
    assert_eq!(running.metrics().sessions, 1);
    adapter.connect(&servers, reused).await.unwrap();
    // The user's cache must not be changed, so this session ends. `running` only lends its timer.
    running.timeout(MINUTE, wait_for_auth_failure(&with_default_cache)).await.unwrap();
    assert!(fs::read(realm.default_cache()).unwrap() == users_tickets);

    // Second key change: the server does not get this key, so it refuses new tickets too.
    change_server_key(&kdc, &realm.directory.join("undelivered.keytab"));
    // A login with a cached ticket dials again with a new one. A fresh login gives up at once.
    for (gssapi, dials) in [(refused_twice, 2), (login(), 1)] {
        let client = Builder::new(&servers).unwrap().with_runtime(adapter).sasl(Arc::new(gssapi)).connect_lazy();
        running.timeout(MINUTE, wait_for_auth_failure(&client)).await.unwrap();
        assert_eq!(client.metrics().dials, dials);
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
