//! Follows each procedure under a running fleet.

use std::assert_matches;

use zk_testing::ensemble::{Builder, Server};

use super::{
    failing_checks::assert_check_fails,
    fleet::Fleet,
    page::steps,
    site::{OLD_PASSWORD, Site, Violation},
};
use crate::{prelude::*, server_files::empty_folder};

/// The settings of a client without credentials.
pub(super) const ANONYMOUS: &str = "";
const CERTIFICATE_OPTIONS: &str = "--tls-cert client.pem --tls-key client.key";

/// Turns on ACLs, without the step of this number.
fn turn_on_acls(name: &str, left_out: Option<usize>) -> Result<(), Violation> {
    let [changes @ .., list_open_nodes] = steps::<4>("Turn on ACLs");
    let mut fleet = Fleet::start(Site::on_shared_server(name));
    fleet.apply_all(without(&changes, left_out))?;
    fleet.check_closed_to(ANONYMOUS)?;
    assert_eq!(fleet.apply(&list_open_nodes)?, "");
    Ok(())
}

/// Changes a digest password, without the step of this number.
fn change_digest_password(name: &str, left_out: Option<usize>) -> Result<(), Violation> {
    let mut fleet = Fleet::start(site_with_old_password(name));
    fleet.apply_all(without(&steps::<4>("Change a digest password"), left_out))?;
    fleet.check_closed_to(ANONYMOUS)?;
    fleet.check_closed_to(&format!("auth = '{OLD_PASSWORD}'"))
}

fn without<T>(steps: &[T], left_out: Option<usize>) -> impl Iterator<Item = &T> {
    (1..).zip(steps).filter(move |(number, _)| Some(*number) != left_out).map(|(_, step)| step)
}

pub(super) fn site_with_old_password(name: &str) -> Site {
    let mut site = Site::on_shared_server(name);
    site.protect(&format!("auth = '{OLD_PASSWORD}'"), "--auth-file old.auth");
    site
}

/// Returns a server that knows the SASL user `app`, and a tree that is protected for that user.
pub(super) fn site_with_sasl() -> (Server, Site) {
    let server = Builder::new().digest_md5([("app", "old-password")]).start().unwrap();
    let mut site = Site::on(&server);
    for (file, user, password) in [("old.jaas", "app", "old-password"), ("new.jaas", "app2", "new-password")] {
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
        site.write(file, &format!(r#"Client {{ {module} required username="{user}" password="{password}"; }};"#));
    }
    site.protect("jaas = '/etc/app/old.jaas'", "--jaas old.jaas");
    (server, site)
}

/// Returns the path of a file that the server reads at its next start.
pub(super) fn server_file(server: &Server, name: &str) -> PathBuf {
    server.data_directory().with_file_name(name)
}

#[test]
#[ignore = "nightly"]
fn turning_on_acls_refuses_no_call_and_leaves_no_node_open() {
    turn_on_acls("acls", None).unwrap();
}

#[test]
#[ignore = "nightly"]
fn turning_on_acls_needs_each_step() {
    let outcomes = [1, 2, 3].map(|step| turn_on_acls(&format!("acls-without-{step}"), Some(step)));

    use Violation::{Readable, Refused};
    assert_matches!(outcomes, [Err(Refused(_)), Err(Readable(_)), Err(Readable(_))]);
}

#[test]
#[ignore = "nightly"]
fn changing_a_digest_password_refuses_no_call_and_locks_out_the_old_one() {
    change_digest_password("digest", None).unwrap();
}

#[test]
#[ignore = "nightly"]
fn changing_a_digest_password_needs_each_step() {
    let outcomes = [1, 2, 3, 4].map(|step| change_digest_password(&format!("digest-without-{step}"), Some(step)));

    use Violation::{Readable, Refused};
    let is_expected = matches!(outcomes, [Err(Refused(_)), Err(Refused(_)), Err(Readable(_)), Err(Readable(_))]);
    assert!(is_expected, "{outcomes:?}");
}

#[test]
#[ignore = "nightly"]
fn changing_a_sasl_password_refuses_no_call_and_locks_out_the_old_user() -> Result<(), Violation> {
    let [add_user, changes @ .., remove_user] = steps::<7>("Change a SASL password");
    let old_login = "jaas = '/etc/app/old.jaas'";
    let (server, site) = site_with_sasl();
    let mut fleet = Fleet::start(site);

    let users = add_user.block("text").unwrap();
    assert_check_fails(fleet.apply(&add_user), exit::NO_AUTH);
    fs::write(server_file(&server, "jaas.conf"), users).unwrap();
    fleet.restart(&server)?;
    fleet.apply(&add_user)?;
    let [_, grant, _, _, revoke] = &changes;
    assert_check_fails(fleet.apply(&grant.checks()), exit::NO_AUTH);
    assert_check_fails(fleet.apply(&revoke.checks()), 0);
    fleet.apply_all(&changes)?;
    fleet.check_closed_to(old_login)?;

    assert_check_fails(fleet.apply(&remove_user), 0);
    fs::write(server_file(&server, "jaas.conf"), users.replace(r#"user_app="old-password""#, "")).unwrap();
    fleet.restart(&server)?;
    fleet.check_closed_to(ANONYMOUS)?;
    fleet.apply(&remove_user)?;
    Zk::on(server.connect_string()).run("--sasl digest-md5:app:old-password ls /").fails(exit::NO_AUTH, &[]);
    Ok(())
}

/// A fleet on a server with a TLS port.
struct TlsFleet {
    fleet: Fleet,
    server: Server,
    /// The server's key store and trust store are here.
    server_folder: PathBuf,
}

impl TlsFleet {
    const KEY_STORE: &str = "key-and-certificate.pem";
    const TRUST_STORE: &str = "trusted.pem";

    /// Starts a fleet without TLS, follows "Turn on TLS", and protects the tree for `CN=app`.
    fn turn_on_tls(name: &str, authority: &Authority) -> Result<Self, Violation> {
        let [add_port, check_server, use_port, _close_plain_port] = steps("Turn on TLS");
        let server_folder = empty_folder(&format!("rotating-{name}"));
        let (key_store, trust_store) = (server_folder.join(Self::KEY_STORE), server_folder.join(Self::TRUST_STORE));
        fs::write(&key_store, authority.issue(["127.0.0.1"]).key_store()).unwrap();
        fs::write(&trust_store, authority.pem()).unwrap();
        // The builder reserves the port. The page's properties then replace the builder's.
        let server = Builder::new().tls(key_store, trust_store).start().unwrap();
        let address = server.secure_address().unwrap();
        let mut tls = Self { fleet: Fleet::start(Site::on(&server)), server, server_folder };
        tls.trust(&[authority]);
        tls.fleet.site.issue("client", "app", authority);

        let add_port = add_port.with("2281", &address.port().to_string());
        let add_port = add_port.with("/etc/zookeeper", tls.server_folder.to_str().unwrap());
        let file = server_file(&tls.server, "zoo.cfg");
        let is_for_tls =
            |line: &str| ["secureClientPort=", "serverCnxn", "ssl."].iter().any(|key| line.starts_with(key));
        let others: String =
            fs::read_to_string(&file).unwrap().split_inclusive('\n').filter(|line| !is_for_tls(line)).collect();
        fs::write(file, others + add_port.block("properties").unwrap()).unwrap();
        tls.restart()?;
        let address = address.to_string();
        tls.fleet.apply(&check_server.with("zk1:2281,zk2:2281,zk3:2281", &address))?;
        tls.fleet.apply(&use_port.with("zk1:2281,zk2:2281,zk3:2281", &address))?;
        // The harness needs the plain port, so this only checks that the fleet has left it.
        for client in tls.fleet.clients() {
            assert!(client.metrics().server.unwrap().to_string().ends_with(&address));
        }

        tls.fleet.site.set_variable("ZK_SERVERS", &address);
        tls.fleet.site.set_variable("ZK_TLS_CA", "ca.pem");
        tls.fleet.site.configure("default_acl = 'auth::cdrwa'");
        tls.fleet.deploy()?;
        tls.fleet.site.protect("", CERTIFICATE_OPTIONS);
        Ok(tls)
    }

    /// Sets the CAs of the clients and the server.
    fn trust(&self, authorities: &[&Authority]) {
        let certificates: String = authorities.iter().map(|authority| authority.pem()).collect();
        self.fleet.site.write("ca.pem", &certificates);
        fs::write(self.server_folder.join(Self::TRUST_STORE), certificates).unwrap();
    }

    fn restart(&self) -> Result<(), Violation> {
        self.fleet.restart(&self.server)
    }
}

#[test]
#[ignore = "nightly"]
fn clients_follow_a_renewal_and_a_new_ca_without_a_restart() -> Result<(), Violation> {
    let [_trust_both, _renew, _trust_new, check_old_is_refused] = steps("Replace a CA");
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let mut tls = TlsFleet::turn_on_tls("ca", &old)?;

    tls.trust(&[&old, &new]);
    tls.restart()?;

    tls.fleet.site.issue("new", "app", &new);
    tls.fleet.apply_all(&steps::<3>("Renew a certificate"))?;
    fs::write(tls.server_folder.join(TlsFleet::KEY_STORE), new.issue(["127.0.0.1"]).key_store()).unwrap();
    tls.restart()?;

    tls.fleet.site.issue("old", "app", &old);
    assert_check_fails(tls.fleet.apply(&check_old_is_refused), 0);

    // The clients can reconnect now only if they have loaded the renewed files.
    tls.trust(&[&new]);
    tls.restart()?;

    tls.fleet.check_closed_to(ANONYMOUS)?;
    tls.fleet.apply(&check_old_is_refused)?;
    Ok(())
}

#[test]
#[ignore = "nightly"]
fn replacing_a_subject_refuses_no_call_and_locks_out_the_old_one() -> Result<(), Violation> {
    let authority = Authority::new("root");
    let mut tls = TlsFleet::turn_on_tls("subject", &authority)?;
    let [compare_subjects, _, _] = steps("Renew a certificate");
    tls.fleet.site.issue("new", "orders", &authority);
    assert!(tls.fleet.apply(&compare_subjects).is_err());
    tls.fleet.site.issue("orders", "orders", &authority);

    let steps @ [_, grant, _, _, revoke] = &steps("Replace a subject");
    assert_check_fails(tls.fleet.apply(&grant.checks()), exit::NO_AUTH);
    assert_check_fails(tls.fleet.apply(&revoke.checks()), 0);

    tls.fleet.apply_all(steps)?;

    tls.fleet.check_closed_to(ANONYMOUS)?;
    tls.fleet.check_closed_to(&format!(
        "servers = '{}/app'\ntls = {{ ca = '/etc/app/ca.pem', cert = '/etc/app/client.pem', key = '/etc/app/client.key' }}",
        tls.server.secure_address().unwrap()
    ))
}
