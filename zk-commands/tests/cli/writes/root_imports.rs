//! Imports at `/` of a file whose root is protected.

use super::*;

const OPEN_ROOT_WARNING: &str = "warning: /: the root keeps its data and its open ACL, so any client can delete";

fn import_as_bob(zk: &Zk, arguments: &str) -> Outcome {
    let nodes = ["/", "/secret"].map(|path| json!({ "path": path, "acl": [full_access_for("bob")] }));
    zk.run_with_stdin(&format!("{AUTH_AS_BOB} import {arguments}"), json!(nodes).to_string())
}

#[test]
fn a_root_that_stays_open_causes_a_warning_and_overwrite_protects_it() {
    on_each_server("open-root", |zk| {
        import_as_bob(zk, "/").warns(&[OPEN_ROOT_WARNING, "--overwrite"]);
        zk.ok("rm /secret");

        import_as_bob(zk, "--overwrite /").ok();

        zk.run("rm /secret").fails(exit::NO_AUTH, &[]);
    });
}

#[test]
fn a_root_that_is_protected_already_causes_only_a_note() {
    let (_server, zk) = in_memory();
    zk.ok(&format!("{AUTH_AS_BOB} acl set / auth::cdrwa"));

    let messages = stderr_of_success(import_as_bob(&zk, "/"));

    assert_eq!(messages, "zk: /: the root keeps its data and its ACL (--overwrite replaces them)\n");
}

#[test]
fn an_import_without_acls_does_not_warn_of_the_root() {
    let (_server, zk) = in_memory();

    let messages = stderr_of_success(import_as_bob(&zk, "--no-acl /"));

    assert!(!messages.contains(OPEN_ROOT_WARNING), "{messages}");
}

#[test]
fn the_error_for_a_missing_chroot_names_overwrite_only_where_it_helps() {
    let (server, _) = in_memory();
    let zk = Zk::on(format!("{}/app", server.connect_string()));

    let below_root = import_as_bob(&zk, "/below");
    assert!(below_root.code == Some(exit::NO_NODE) && !below_root.stderr.contains("--overwrite"), "{below_root}");
    import_as_bob(&zk, "/").fails(exit::NO_NODE, &["it is the chroot; --overwrite creates it"]);
    import_as_bob(&zk, "--overwrite /").ok();

    assert_eq!(acl_of(&server, "/app"), [full_access_for("bob")]);
}
