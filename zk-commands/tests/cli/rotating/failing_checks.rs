//! The page's checks fail where a step has not had its effect. `procedures` shows that for the
//! checks that need a server with SASL, or one that restarts.

use std::assert_matches;

use zk_testing::ensemble::{Builder, Server};

use super::{
    page::{block_below, steps},
    site::{OLD_PASSWORD, Site, Violation},
};
use crate::{prelude::*, restoring::busy_server::copies_that_lose_an_acl, server_files::fixture_dir};

/// Asserts that `expect_exit` has failed, because `zk` exited with `code`.
#[track_caller]
pub(super) fn assert_check_fails(result: Result<String, Violation>, code: i32) {
    let end = format!(": exit code {code}\n");
    assert_matches!(&result, Err(Violation::CheckFailed(message)) if message.ends_with(&end));
}

fn start_server_with_sha256() -> Server {
    Builder::new().system_property("zookeeper.DigestAuthenticationProvider.digestAlg", "SHA-256").start().unwrap()
}

fn protect_for_old_password(site: &mut Site) {
    site.protect(&format!("auth = '{OLD_PASSWORD}'"), "--auth-file old.auth");
}

#[test]
#[ignore = "nightly"]
fn with_another_digest_algorithm_the_checks_fail_until_the_ids_use_it() {
    let server = start_server_with_sha256();
    let mut site = Site::on(&server);
    protect_for_old_password(&mut site);
    let [_, grant, _, revoke] = steps("Change a digest password");
    let function = block_below("Change a digest password", "sh");

    assert_check_fails(site.apply(&grant), exit::NO_AUTH);
    assert_check_fails(site.apply(&grant.with("acl add", "acl remove")), exit::NO_AUTH);
    assert_eq!(site.run(r#"zk --auth-file old.auth acl get "$TREE""#).unwrap().lines().count(), 1);

    for (step, code) in [(grant, exit::NO_AUTH), (revoke, 0)] {
        assert_check_fails(site.apply(&step), code);

        let with_sha256 = step.with("zk digest -", "digest_sha256");
        site.run(&format!("{function}{}", with_sha256.block("sh").unwrap())).unwrap();
    }
}

#[test]
#[ignore = "nightly"]
fn with_another_digest_algorithm_turning_on_acls_stops_before_a_lockout() {
    let server = start_server_with_sha256();
    let mut site = Site::on(&server);
    let [_, _, protect, _] = steps("Turn on ACLs");

    let result = site.apply(&protect);

    assert_matches!(result, Err(Violation::Refused(_)));
    site.run(r#"expect_exit 0 get "$TREE""#).unwrap();
    let function = block_below("Change a digest password", "sh");
    site.run(&format!("{function}{}", protect.with("zk digest -", "digest_sha256").block("sh").unwrap())).unwrap();
}

#[test]
#[ignore = "nightly"]
fn on_a_server_that_skips_acls_the_checks_of_revocations_fail() {
    let server = Builder::new().property("skipACL", "yes").start().unwrap();
    let mut site = Site::on(&server);
    let [_, _, protect, _] = steps("Turn on ACLs");
    let [_, _, _, revoke] = steps("Change a digest password");

    assert_check_fails(site.apply(&protect), 0);
    assert_check_fails(site.apply(&revoke), 0);
}

#[test]
fn turning_on_acls_stops_before_a_lockout() {
    let (server, zk) = in_memory();
    let mut site = Site::in_memory(&server);
    let [_, _, protect, _] = steps("Turn on ACLs");

    let result = site.apply(&protect.with("cut -d: -f2- app.auth", "echo app:other"));

    assert_matches!(&result, Err(Violation::Refused(message)) if message.contains("need to undo it"));
    assert_eq!(zk.ok("acl get /app"), "world:anyone:cdrwa\n");
}

#[test]
fn the_check_of_a_grant_ignores_the_credentials_in_variables() {
    let (server, _) = in_memory();
    let mut site = Site::in_memory(&server);
    protect_for_old_password(&mut site);
    site.set_variable("ZK_AUTH", OLD_PASSWORD);

    assert_check_fails(site.run(r#"expect_exit 0 get "$TREE""#), exit::NO_AUTH);
}

#[test]
fn subjects_that_cannot_be_read_do_not_count_as_equal() {
    let (server, _) = in_memory();
    let mut site = Site::in_memory(&server);
    let [compare_subjects, _, _] = steps("Renew a certificate");

    assert!(site.apply(&compare_subjects).is_err());

    for file in ["new", "client"] {
        site.issue(file, "app", &Authority::new("root"));
    }
    site.apply(&compare_subjects).unwrap();
}

/// Starts a server with a certificate of `authority`, which accepts the clients of `trusted`.
fn start_tls_server(authority: &Authority, trusted: &Authority) -> TestServer {
    TestServer::builder().tls_with_certificates(&authority.issue(["127.0.0.1"]), &trusted.pem()).start().unwrap()
}

/// Returns a site whose operator uses TLS with these servers. They lack the tree.
fn site_with_tls(servers: &[&TestServer], authority: &Authority) -> Site {
    let mut site = Site::without_tree(servers[0].connect_string(), "/app".into(), &servers[0].port().to_string());
    site.write("ca.pem", &authority.pem());
    site.set_variable("ZK_TLS_CA", "ca.pem");
    site.set_variable("ZK_SERVERS", &Vec::from_iter(servers.iter().map(|server| server.connect_string())).join(","));
    site
}

#[test]
#[ignore = "nightly"]
fn the_checks_of_a_new_certificate_fail_if_only_some_servers_accept_it() {
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let servers = [&new, &old, &old].map(|trusted| start_tls_server(&old, trusted));
    let mut site = site_with_tls(&servers.each_ref(), &old);
    for file in ["new", "client"] {
        site.issue(file, "app", &new);
    }
    let [_, check_renewal, _] = steps("Renew a certificate");
    let [_, check_port, _, _] = steps("Turn on TLS");

    assert_check_fails(site.apply(&check_renewal), exit::CONNECTION);
    assert_check_fails(site.apply(&check_port.with("zk1:2281,zk2:2281,zk3:2281", "$ZK_SERVERS")), exit::CONNECTION);

    site.set_variable("ZK_SERVERS", &servers[0].connect_string());
    site.apply(&check_renewal).unwrap();
}

/// Creates the open tree on a server that requires certificates. The operator has one of its own.
fn site_with_certificates(authority: &Authority, clients: &[&str]) -> (TestServer, Site) {
    let server = start_tls_server(authority, authority);
    let mut site = site_with_tls(&[&server], authority);
    for name in clients.iter().chain(&["operator"]) {
        site.issue(name, name, authority);
    }
    site.set_variable("ZK_TLS_CERT", "operator.pem");
    site.set_variable("ZK_TLS_KEY", "operator.key");
    site.run("zk create /app").unwrap();
    (server, site)
}

#[test]
fn turning_on_acls_grants_nothing_to_the_certificate_of_the_operator() {
    let (server, mut site) = site_with_certificates(&Authority::new("root"), &[]);
    let [_, _, protect, _] = steps("Turn on ACLs");

    site.apply(&protect).unwrap();

    assert_eq!(server.node("/app").unwrap().acl.len(), 1);
}

#[test]
#[ignore = "nightly"]
fn the_checks_of_a_new_certificate_pass_if_a_password_protects_the_tree() {
    let authority = Authority::new("root");
    let (_server, mut site) = site_with_certificates(&authority, &["new", "client"]);
    site.issue("old", "client", &Authority::new("old"));
    let [_, _, protect, _] = steps("Turn on ACLs");
    site.apply(&protect).unwrap();
    let [_, check_renewal, _] = steps("Renew a certificate");
    let [_, _, _, check_ca] = steps("Replace a CA");

    site.apply(&check_renewal).unwrap();
    site.apply(&check_ca).unwrap();
}

#[test]
fn hosts_with_their_own_subjects_pass_the_check_only_with_an_acl_that_names_them() {
    let (_server, mut site) = site_with_certificates(&Authority::new("root"), &["web1", "web2"]);
    let [_, _, protect, _] = steps("Turn on ACLs");
    let on = |host: &str| protect.with("--auth-file app.auth", &format!("--tls-cert {host}.pem --tls-key {host}.key"));
    let digest_entry = "digest:$(cut -d: -f2- app.auth | zk digest -):cdrwa";

    site.apply(&on("web1").with(digest_entry, "x509:CN=web1:cdrwa")).unwrap();
    assert_check_fails(site.apply(&on("web2").checks()), exit::NO_AUTH);

    let both = block_below("Turn on ACLs", "toml").split('"').nth(1).unwrap();
    site.apply(&on("web1").with(digest_entry, both)).unwrap();
    site.apply(&on("web2").checks()).unwrap();
}

#[test]
fn the_check_before_a_restart_fails_if_the_server_would_lose_an_acl() {
    let (server, _) = in_memory();
    let mut site = Site::in_memory(&server);
    let mut check = |files: &str| {
        let folder = crate::server_files::empty_folder("restart-layout");
        std::os::unix::fs::symlink(files, folder.join("version-2")).unwrap();
        site.set_variable("DATA_DIR", folder.to_str().unwrap());
        site.set_variable("LOG_DIR", folder.to_str().unwrap());
        site.run(block_below("Restart a server", "sh"))
    };

    check(&fixture_dir("3.8.0")).unwrap();
    for (copy, _) in copies_that_lose_an_acl("restart") {
        let result = check(&copy);
        assert_matches!(&result, Err(Violation::Refused(message)) if message.contains("snapshot lacks"));
    }
}
