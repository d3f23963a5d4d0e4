//! Imports at `/` of a file whose root is protected, or has data.

use super::*;

fn import_as_bob(zk: &Zk, arguments: &str) -> Outcome {
    let nodes = ["/", "/secret"].map(|path| json!({ "path": path, "acl": [full_access_for("bob")] }));
    zk.run_with_stdin(&format!("{AUTH_AS_BOB} import {arguments}"), json!(nodes).to_string())
}

#[test]
fn a_root_that_would_stay_open_is_a_conflict() {
    on_each_server("open-root", |zk| {
        import_as_bob(zk, "/").fails(exit::CONFLICT, &["another ACL for the root", "--overwrite", "--keep-root"]);
        zk.run("get /secret").fails(exit::NO_NODE, &[]);

        for options in ["--keep-root", "--keep-root --overwrite --no-preserve-root", "--no-acl"] {
            import_as_bob(zk, &format!("{options} /")).ok();
            // The root is still open.
            zk.ok("rm /secret");
        }

        import_as_bob(zk, "--overwrite --no-preserve-root /").ok();
        zk.run("rm /secret").fails(exit::NO_AUTH, &[]);
    });
}

#[test]
fn a_root_is_a_conflict_only_if_skipping_it_loses_something() {
    let (server, zk) = in_memory();
    let import = |root: Value| zk.run_with_stdin(&format!("{AUTH_AS_BOB} import /"), json!([root]).to_string());
    zk.ok("set / mine");
    zk.ok(&format!("{AUTH_AS_BOB} acl set / auth::cdrwa"));
    let before = server.node("/");

    import(json!({ "path": "/", "data": "mine", "acl": [full_access_for("bob")] })).ok();
    import(json!({ "path": "/", "data": "", "acl": ["world:anyone:cdrwa"] })).ok();
    import(json!({ "path": "/", "data": "other" })).fails(exit::CONFLICT, &["other data for the root"]);

    assert_eq!(server.node("/"), before);
}

#[test]
fn only_an_import_to_the_root_creates_a_missing_chroot() {
    let (server, _) = in_memory();
    let zk = Zk::on(format!("{}/app", server.connect_string()));

    import_as_bob(&zk, "/below").fails(exit::NO_NODE, &["the chroot \"/app\" does not exist"]);
    import_as_bob(&zk, "/").ok();

    assert_eq!(acl_of(&server, "/app"), [full_access_for("bob")]);
}
