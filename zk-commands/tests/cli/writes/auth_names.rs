//! Entries such as `auth:bob:pw:r` in commands with several credentials.

use zk_testing::ensemble::Builder;

use super::*;

const BOTH: &str = "--auth digest:bob:pw --auth digest:eve:pw";
const IGNORED: &str = "servers ignore the name";
const UNEQUAL: &str = "auth:bob:pw:cdrwa,auth:eve:pw:r";

/// Returns each command line that writes `acl` to `/a` as it is. `name` names its files.
fn lines_that_send(acl: &str, name: &str) -> [String; 4] {
    let export = json!([{ "path": "/", "data": "", "acl": Vec::from_iter(acl.split(',')) }]);
    [
        format!("create /a --acl {acl}"),
        format!("set --create /a x --acl {acl}"),
        format!("upload {} /a --acl {acl}", temp_folder(name).display()),
        format!("import /a {}", temp_file(&format!("{name}.json"), export.to_string().as_bytes())),
    ]
}

#[test]
fn an_edit_gives_each_named_user_its_own_permissions() {
    on_each_server("auth-names", |zk| {
        zk.ok(&format!("{AUTH_AS_BOB} create /a --acl auth::ra"));

        zk.ok(&format!("{BOTH} acl add /a {UNEQUAL}"));

        zk.ok(&format!("{AUTH_AS_BOB} set /a x"));
        assert_eq!(zk.ok(&format!("{AUTH_AS_EVE} get /a")), "x");
        zk.run(&format!("{AUTH_AS_EVE} set /a y")).fails(exit::NO_AUTH, &[]);
    });
}

#[test]
fn revoking_the_old_password_keeps_the_new_one() {
    let (server, zk) = in_memory();
    let script = "addauth digest bob:old\ncreate /a --acl auth::cdrwa\nacl remove /a auth:bob:old:cdrwa";

    zk.run_with_stdin(&format!("{AUTH_AS_BOB} shell"), script).ok();

    assert_eq!(acl_of(&server, "/a"), [full_access_for("bob")]);
}

#[test]
fn a_digest_user_with_its_password_is_not_the_sasl_user_of_that_name() {
    let server = TestServer::builder().sasl_user("bob", "pw").start().unwrap();
    let zk = Zk::on(server.connect_string());
    let options = format!("--sasl digest-md5:bob:pw {AUTH_AS_BOB}");
    zk.run(&format!("{options} create /a --acl auth:bob:pw:cdrwa")).fails(exit::USAGE, &[IGNORED]);
    zk.ok(&format!("{options} create /a --acl auth::cdrwa"));

    zk.ok(&format!("{options} acl remove /a auth:bob:pw:cdrwa"));

    assert_eq!(acl_of(&server, "/a"), ["sasl:bob:cdrwa"]);
}

#[test]
fn other_commands_refuse_different_permissions_for_different_users() {
    let (server, zk) = in_memory();
    for acl in [UNEQUAL, "auth:digest:bob:pw:cdrwa,auth:digest:eve:pw:r", "auth:sasl:bob:cdrwa,auth:sasl:eve:r"] {
        for line in lines_that_send(acl, "auth-refused").into_iter().chain([format!("acl set / {acl}")]) {
            let outcome = zk.run(&format!("{BOTH} {line}"));

            assert!(!outcome.stderr.contains(":pw"), "{outcome}");
            outcome.fails(exit::USAGE, &[IGNORED, "nothing was changed"]);
        }
    }
    assert!(server.node("/a").is_none());
    assert_eq!(acl_of(&server, "/"), ["world:anyone:cdrwa"]);
}

#[test]
fn a_file_may_split_the_same_permissions_over_several_entries() {
    let (_server, zk) = in_memory();
    let export = json!([{ "path": "/", "acl": ["auth:bob:pw:r", "auth:bob:pw:w", "auth:eve:pw:rw"] }]);

    zk.run_with_stdin(&format!("{BOTH} import /a"), export.to_string()).warns(&[IGNORED]);
}

#[test]
fn other_commands_refuse_a_name_unless_it_is_their_only_credential() {
    let (server, zk) = in_memory();
    for (credentials, users) in [(AUTH_AS_BOB, &["bob"][..]), (AUTH_AS_EVE, &["eve"]), (BOTH, &["bob", "eve"])] {
        for line in lines_that_send("auth:bob:pw:cdrwa", "auth-warned") {
            let outcome = zk.run(&format!("{credentials} {line}"));

            // A stored file must stay usable, so `import` only warns.
            if users != ["bob"] && !line.starts_with("import") {
                outcome.fails(exit::USAGE, &[IGNORED]);
                assert!(server.get("/a").is_none());
                continue;
            }
            let stderr = stderr_of_success(outcome);
            assert_eq!(stderr.contains(IGNORED), users != ["bob"], "{stderr}");
            assert_eq!(acl_of(&server, "/a"), Vec::from_iter(users.iter().copied().map(full_access_for)));
            zk.ok("rm /a");
        }
    }
}

#[test]
fn a_default_acl_with_names_causes_only_a_warning_where_it_is_used() {
    let (_server, zk) = in_memory();
    let multi = format!("multi {}", temp_file("auth-multi", b"create /d"));
    for (line, is_used) in
        [("create /a", true), ("cp --no-acl /a /b", true), (&multi, true), ("cp /a /c", false), ("set /a x", false)]
    {
        let mut command = zk.command(&Vec::from_iter(BOTH.split(' ').chain(line.split(' '))));

        let stderr = stderr_of_success(Outcome::of(command.env("ZK_DEFAULT_ACL", UNEQUAL).output().unwrap()));

        assert_eq!(stderr.contains(IGNORED), is_used, "{stderr}");
    }
}

#[test]
fn a_client_certificate_is_an_identity_of_its_own() {
    if skip::without_server() {
        return;
    }
    let authority = Authority::new("root");
    let ca = temp_file("auth-ca.pem", authority.pem().as_bytes());
    let key_store = temp_file("auth-server.pem", authority.issue(["127.0.0.1"]).key_store().as_bytes());
    let server = Builder::new().tls(key_store, &ca).start().unwrap();
    let zk = Zk::on(server.secure_address().unwrap().to_string());
    let (cert, key) = authority.issue(["app"]).write(&temp_folder("auth-client"), "app").unwrap();
    let options = format!("{AUTH_AS_BOB} --tls-ca {ca} --tls-cert {} --tls-key {}", cert.display(), key.display());
    let run = |line: &str| zk.run(&format!("{options} {line}"));

    run("create /a --acl auth:bob:pw:ra,auth:CN=app:r").fails(exit::USAGE, &[IGNORED]);
    run("create /a --acl auth:bob:pw:ra").fails(exit::USAGE, &[IGNORED]);
    run("create /a --acl auth::ra").ok();
    run("acl add /a auth:bob:pw:cdw auth:x509:CN=app:w").ok();
    run("acl remove /a auth:CN=app:a").ok();
    run("acl add /a auth:CN=other:r").fails(exit::USAGE, &["names others"]);

    let stored = run("acl get /a").ok();
    let mut entries = Vec::from_iter(stored.lines());
    entries.sort_unstable();
    assert_eq!(entries, [&*full_access_for("bob"), "x509:CN=app:rw"]);
}
