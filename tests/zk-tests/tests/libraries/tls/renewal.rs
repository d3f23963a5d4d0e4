//! Reloading the TLS files on request, and the metric of the certificate's expiry.

use std::{
    fmt,
    sync::{Arc, Mutex},
};

use rustls::{
    crypto::{CryptoProvider, KeyProvider},
    pki_types::PrivateKeyDer,
    sign::SigningKey,
};
use zk_blocking::Wait;
use zk_proto::{
    client::{Builder, Client},
    metrics::PrometheusPage,
    tls::{Tls, TlsBuilder},
};
use zk_settings::Settings;
use zk_testing::{Authority, TestServer};

use crate::tls::{pair::*, support::*};

/// When the certificates of `Authority::issue_expired` and `Authority::issue` expire.
const YEAR_2000: u64 = 946_684_800;
const YEAR_4000: u64 = 64_060_588_800;

/// Returns a client that never connects, because nothing drives it.
fn client_with(options: TlsBuilder) -> Client {
    Builder::new("zk1").unwrap().tls(options.build().unwrap()).build([0; 32]).0
}

#[test]
fn a_client_from_settings_reports_a_broken_renewal_without_a_reconnect() {
    let authority = Authority::new("an authority");
    let server = TestServer::builder().mutual_tls(&authority.issue(["localhost", "127.0.0.1"]), &authority.pem());
    let server = server.start().unwrap();
    let old = authority.issue_for(["app"], std::time::Duration::from_hours(1));
    let roots = TempFile::new("renewal-roots", authority.pem());
    let certificate = TempFile::new("renewal-certificate", &old.certificates);
    let key = TempFile::new("renewal-key", &old.key);
    let (servers, ca, cert, key_path) = (server.connect_string(), &roots.path, &certificate.path, &key.path);
    let text = format!("servers = {servers:?}\n[tls]\nca = {ca:?}\ncert = {cert:?}\nkey = {key_path:?}");
    let settings = Settings::from_file(&TempFile::new("renewal.toml", text).path).unwrap();
    let client = settings.builder().unwrap().with_runtime(zk_blocking::Blocking).connect().wait().unwrap();
    let old_expiry = client.metrics().tls_certificate_expiry.unwrap();
    assert!(old_expiry < YEAR_4000);
    client.reload_tls().unwrap();

    // The renewal has left the old key. Each call fails, but the change counts once.
    let new = authority.issue(["app"]);
    certificate.write(&new.certificates);
    for _ in 0..2 {
        let error = client.reload_tls().unwrap_err().to_string();
        assert!(error.contains("renewal-certificate") && error.contains("matches none"), "{error}");
    }
    let metrics = client.metrics();
    assert_eq!((metrics.tls_reload_failures, metrics.tls_certificate_expiry), (1, Some(old_expiry)));

    key.write(&new.key);
    client.reload_tls().unwrap();
    let metrics = client.metrics();
    assert_eq!((metrics.tls_reload_failures, metrics.tls_certificate_expiry), (1, Some(YEAR_4000)));
    assert_eq!(metrics.links_lost, 0);
}

#[test]
fn reload_returns_the_error_that_a_connection_has_already_counted() {
    let authority = Authority::new("an authority");
    let roots = TempFile::new("counted-roots", authority.pem());
    let tls = Tls::builder().roots_file(&roots.path).build().unwrap();

    roots.write("damaged");
    tls.connection(&zk_proto::Server::new("zk1", 2281)).unwrap();

    assert!(tls.reload().is_err());
    assert_eq!(tls.reload_failures(), 1);
    roots.write(authority.pem());
    tls.reload().unwrap();
}

/// Runs an action when it next loads a key, which is in the middle of a reload.
struct KeyLoadHook(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl fmt::Debug for KeyLoadHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyLoadHook")
    }
}

impl KeyProvider for KeyLoadHook {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, rustls::Error> {
        let action = self.0.lock().unwrap().take();
        if let Some(action) = action {
            action();
        }
        provider().key_provider.load_private_key(key)
    }
}

#[test]
fn a_slow_reload_does_not_replace_the_roots_of_a_later_one() {
    static HOOK: KeyLoadHook = KeyLoadHook(Mutex::new(None));
    let [first, second, third] = ["first", "second", "third"].map(Authority::new);
    let client = first.issue(["a client"]);
    let roots = Arc::new(TempFile::new("overtaken-roots", first.pem()));
    let hooked = CryptoProvider { key_provider: &HOOK, ..CryptoProvider::clone(&provider()) };
    let options = Tls::builder().roots_file(&roots.path).identity(&client.certificates, &client.key);
    let tls = options.provider(Arc::new(hooked)).build().unwrap();
    let later_reload = {
        let (tls, roots, pem) = (tls.clone(), roots.clone(), third.pem());
        move || {
            roots.write(pem);
            tls.reload().unwrap();
        }
    };
    *HOOK.0.lock().unwrap() = Some(Box::new(later_reload));

    roots.write(second.pem());
    tls.reload().unwrap();

    // With an unusable file, a connection uses the roots that the reloads have left.
    roots.write("");
    assert_eq!(connect_with("zk1", &tls, tls_server(&third.issue(["zk1"]), None)), Ok(()));
    assert_fails(connect_with("zk1", &tls, tls_server(&second.issue(["zk1"]), None)), "UnknownIssuer");
}

#[test]
fn the_expiry_is_the_earliest_one_among_the_certificate_and_its_issuers() {
    let authority = Authority::new("issuer");
    let leaf = authority.issue(["app"]);
    // Issuers are found by name, so these stand in for intermediate certificates.
    let root = Authority::new("root");
    let expired_issuer = root.issue_expired(["issuer"]).certificates;
    let renewed_issuer = root.issue(["issuer"]).certificates;
    let unrelated = root.issue_expired(["unrelated"]).certificates;

    for (others, expected) in [
        (String::new(), YEAR_4000),
        (expired_issuer.clone(), YEAR_2000),
        (expired_issuer + &renewed_issuer, YEAR_4000),
        (unrelated, YEAR_4000),
    ] {
        let client = client_with(Tls::builder().roots(root.pem()).identity(others + &leaf.certificates, &leaf.key));

        assert_eq!(client.metrics().tls_certificate_expiry, Some(expected));
    }
}

#[test]
fn only_clients_with_a_certificate_export_an_expiry() {
    const NAME: &str = "zk_tls_certificate_expiry_timestamp_seconds";
    let authority = Authority::new("an authority");
    let identity = authority.issue_expired(["app"]);
    let anonymous = client_with(Tls::builder().roots(authority.pem()));
    let named = client_with(Tls::builder().roots(authority.pem()).identity(&identity.certificates, &identity.key));
    let mut page = PrometheusPage::new();
    page.add(&[("client", "anonymous")], anonymous.metrics()).unwrap();
    page.add(&[("client", "named")], named.metrics()).unwrap();

    let page = page.to_string();

    let samples: Vec<_> = page.lines().filter(|line| line.starts_with(NAME)).collect();
    assert_eq!(samples, [format!("{NAME}{{client=\"named\"}} {YEAR_2000}")]);
    assert!(!anonymous.metrics().to_prometheus().contains(NAME));
}

#[test]
fn a_key_store_has_an_expiry_too() {
    let client = client_with(trusting_fixture_root().identity_store(fixture_store("keytool.jks")));

    assert!(client.metrics().tls_certificate_expiry.is_some_and(|expiry| expiry > YEAR_2000));
}

#[test]
fn a_client_without_tls_has_nothing_to_reload() {
    let (client, _driver) = Builder::new("zk1").unwrap().build([0; 32]);

    client.reload_tls().unwrap();
}
