//! The scenarios in which the program or its `jaas.conf` names a keytab or a ticket cache, without
//! environment variables.

use std::{fs, path::Path, process::Command, sync::Arc};

use zk_gssapi::Gssapi;
use zk_proto::client::{Builder, Client, Error, ErrorKind};
use zk_settings::Settings;

use crate::{
    Adapter,
    realm::{ClosedPort, Realm, SHORT_LIFETIME},
    scenarios::{expect_auth_failure, start_proxy, wait_until_resumed},
};

const BOB: &str = "bob@EXAMPLE.COM";
const ANN: &str = "ann@EXAMPLE.COM";

/// Returns the principal that the server has authenticated.
async fn principal_of(client: &Client) -> String {
    let ids = client.who_am_i().await.unwrap();
    let sasl = ids.into_iter().find(|id| id.auth_scheme.as_deref() == Some("sasl"));
    sasl.unwrap().user.unwrap().to_string()
}

/// Connects with a `jaas.conf` with these options of the Kerberos module.
async fn connect_with_jaas(adapter: impl Adapter, realm: &Realm, options: &str) -> Result<Client, Error> {
    let jaas = realm.directory.join("jaas.conf");
    let text = format!("Client {{ com.sun.security.auth.module.Krb5LoginModule required {options}; }};");
    fs::write(&jaas, text).unwrap();
    let mut settings = Settings::default();
    settings.servers = Some(realm.servers.parse().unwrap());
    settings.jaas = Some(jaas);
    settings.builder().unwrap().with_runtime(adapter).connect().await
}

pub(crate) async fn two_principals_share_a_process_and_leave_the_users_cache_alone(
    adapter: impl Adapter,
    realm: &Realm,
) {
    let first_in_keytab = Gssapi::new().keytab(&realm.keytab);
    let bob = adapter.connect(&realm.servers, first_in_keytab.clone()).await.unwrap();
    assert!(!realm.default_cache().exists());
    realm.kinit("bob");
    let default_cache_before = fs::read(realm.default_cache()).unwrap();

    let ann = adapter.connect(&realm.servers, first_in_keytab.clone().principal(ANN)).await.unwrap();

    assert_eq!([principal_of(&bob).await, principal_of(&ann).await], [BOB, ANN]);
    assert_eq!(principal_of(&adapter.connect(&realm.servers, first_in_keytab.clone()).await.unwrap()).await, BOB);
    assert!(fs::read(realm.default_cache()).unwrap() == default_cache_before);
    // A `Gssapi` that is given another keytab must not reuse the tickets from its previous one. The
    // new keytab does not exist, so the login fails.
    let other_keytab = first_in_keytab.keytab(realm.directory.join("missing"));
    expect_auth_failure(adapter.connect(&realm.servers, other_keytab).await);
}

pub(crate) async fn a_named_cache_is_read_and_a_keytab_fills_it(adapter: impl Adapter, realm: &Realm) {
    realm.kinit("bob");
    // The colon must not be read as the end of a type prefix such as `FILE:`. The cache does not
    // exist yet, and the login must not fall back to Bob's default cache.
    let cache = realm.directory.join("with:colon");
    let by_cache = Gssapi::new().ticket_cache(&cache);
    let text = expect_auth_failure(adapter.connect(&realm.servers, by_cache.clone()).await);
    assert!(text.contains("with:colon"), "{text}");

    // A login with a keytab stores Ann's tickets in the cache.
    adapter.connect(&realm.servers, by_cache.clone().keytab(&realm.keytab).principal(ANN)).await.unwrap();

    assert_eq!(principal_of(&adapter.connect(&realm.servers, by_cache.clone()).await.unwrap()).await, ANN);
    let with_type = Gssapi::new().ticket_cache(format!("FILE:{}", cache.display()));
    assert_eq!(principal_of(&adapter.connect(&realm.servers, with_type).await.unwrap()).await, ANN);
    // The cache belongs to Ann, so Bob cannot log in with it.
    let text = expect_auth_failure(adapter.connect(&realm.servers, by_cache.principal(BOB)).await);
    assert!(text.contains("does not match"), "{text}");
}

pub(crate) async fn a_login_follows_a_kinit_as_another_principal(adapter: impl Adapter, realm: &Realm) {
    // A `DIR:` cache keeps Bob's tickets after Ann's `kinit`. The second login must still use
    // Ann's.
    let collection = format!("DIR:{}", realm.directory.join("collection").display());
    let gssapi = Gssapi::new().ticket_cache(&collection);

    for user in [BOB, ANN] {
        let kinit =
            Command::new("kinit").env("KRB5CCNAME", &collection).arg("-kt").arg(&realm.keytab).arg(user).status();
        assert!(kinit.unwrap().success());
        assert_eq!(principal_of(&adapter.connect(&realm.servers, gssapi.clone()).await.unwrap()).await, user);
    }
}

pub(crate) async fn reconnects_reuse_the_tickets_of_a_named_keytab(adapter: impl Adapter, realm: &Realm) {
    let keytab = realm.directory.join("keytab");
    fs::copy(&realm.keytab, &keytab).unwrap();
    let (proxy, servers) = start_proxy(realm);
    let client = adapter.connect(&servers, Gssapi::new().keytab(&keytab).principal(ANN)).await.unwrap();
    let mut states = client.states();

    // Without the keytab, the reconnect can succeed only with the tickets of the first login.
    fs::remove_file(&keytab).unwrap();
    proxy.cut();

    wait_until_resumed(&mut states).await;
    assert_eq!(principal_of(&client).await, ANN);
}

pub(crate) async fn expired_tickets_are_replaced_from_a_named_keytab_after_a_kdc_outage(
    adapter: impl Adapter,
    realm: &Realm,
) {
    let short = || Gssapi::new().keytab(&realm.keytab).principal("short@EXAMPLE.COM");
    // Both get tickets now. Only `during_outage` also tries to log in while the KDC is down.
    let [during_outage, after_outage] = [short(), short()];
    adapter.connect(&realm.servers, during_outage.clone()).await.unwrap();
    let client = adapter.connect(&realm.servers, after_outage.clone()).await.unwrap();
    let configuration = realm.directory.join("krb5.conf");
    let closed = ClosedPort::new();
    let original_config = closed.set_as_kdc_in(&configuration);
    client.sleep(SHORT_LIFETIME + SHORT_LIFETIME / 4).await.unwrap();

    let builder = Builder::new(&realm.servers).unwrap().with_runtime(adapter).fail_fast();
    let error = builder.sasl(Arc::new(during_outage.clone())).connect().await.unwrap_err();

    assert!(
        matches!(error.kind(), ErrorKind::Connect(_)) && error.to_string().contains("Cannot contact any KDC"),
        "{error}"
    );
    fs::write(&configuration, original_config).unwrap();
    for gssapi in [during_outage, after_outage] {
        adapter.connect(&realm.servers, gssapi).await.unwrap();
    }
}

pub(crate) async fn the_error_names_an_unusable_keytab(adapter: impl Adapter, realm: &Realm) {
    // The default cache gets valid tickets, but the logins must not fall back to them.
    realm.kinit("bob");
    let missing = realm.directory.join("missing");
    let other_format = realm.directory.join("krb5.conf");

    struct Case<'a> {
        keytab: &'a Path,
        principal: Option<&'a str>,
        cause: &'a str,
    }
    for Case { keytab, principal, cause } in [
        Case { keytab: &missing, principal: None, cause: "No such file" },
        Case { keytab: &missing, principal: Some(BOB), cause: "No such file" },
        Case { keytab: &realm.directory, principal: Some(BOB), cause: "Is a directory" },
        Case { keytab: &other_format, principal: None, cause: "is not a keytab with a key" },
        // The keytab is valid, but has no key for Eve.
        Case { keytab: &realm.keytab, principal: Some("eve@EXAMPLE.COM"), cause: "is not a keytab with a key" },
    ] {
        let mut gssapi = Gssapi::new().keytab(keytab);
        if let Some(principal) = principal {
            gssapi = gssapi.principal(principal);
        }
        let text = expect_auth_failure(adapter.connect(&realm.servers, gssapi).await);
        assert!(text.contains(keytab.to_str().unwrap()) && text.contains(cause), "{keytab:?} as {principal:?}: {text}");
    }
}

pub(crate) async fn nul_in_a_name_is_an_error(adapter: impl Adapter, realm: &Realm) {
    realm.kinit("bob");

    // Each name would be valid if it were cut at the NUL.
    for gssapi in [
        Gssapi::new().keytab(format!("{}\0x", realm.keytab.display())),
        Gssapi::new().ticket_cache(format!("{}\0x", realm.default_cache().display())),
        Gssapi::new().keytab(&realm.keytab).principal("bob@EXAMPLE.COM\0x"),
        Gssapi::new().service_principal("zookeeper/localhost@EXAMPLE.COM\0x"),
        Gssapi::new().host("localhost\0x"),
    ] {
        let text = expect_auth_failure(adapter.connect(&realm.servers, gssapi).await);
        assert!(text.contains("name contains NUL") && !text.contains('\0'), "{text:?}");
    }
}

pub(crate) async fn jaas_names_the_keytab_or_the_cache(adapter: impl Adapter, realm: &Realm) {
    // The named cache has Ann's tickets, and the default cache has Bob's.
    let cache = realm.directory.join("cache");
    realm.kinit("ann");
    fs::rename(realm.default_cache(), &cache).unwrap();
    realm.kinit("bob");

    for options in [
        format!("useKeyTab=true keyTab={:?} principal={ANN:?}", realm.keytab),
        format!("useTicketCache=true ticketCache={cache:?}"),
    ] {
        assert_eq!(principal_of(&connect_with_jaas(adapter, realm, &options).await.unwrap()).await, ANN, "{options}");
    }
    let missing = realm.directory.join("missing");
    let text =
        expect_auth_failure(connect_with_jaas(adapter, realm, &format!("useKeyTab=true keyTab={missing:?}")).await);
    assert!(text.contains(&format!("cannot read the keytab {}", missing.display())), "{text}");
}

pub(crate) async fn jaas_with_both_sources_falls_back_to_the_users_cache(adapter: impl Adapter, realm: &Realm) {
    // At first, neither this keytab nor the default cache exists.
    let keytab = realm.directory.join("keytab");
    let options = format!("useKeyTab=true useTicketCache=true keyTab={keytab:?}");
    let text = expect_auth_failure(connect_with_jaas(adapter, realm, &options).await);
    assert!(text.contains("no tickets") && text.contains(keytab.to_str().unwrap()), "{text}");

    realm.kinit("ann");
    assert_eq!(principal_of(&connect_with_jaas(adapter, realm, &options).await.unwrap()).await, ANN);

    // Once the keytab exists, it takes precedence over the cache.
    fs::copy(&realm.keytab, &keytab).unwrap();
    assert_eq!(principal_of(&connect_with_jaas(adapter, realm, &options).await.unwrap()).await, BOB);
}
