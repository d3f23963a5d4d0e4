//! What a copy onto existing nodes must confirm or announce: other ACLs for protected nodes, data
//! for containers, and many counter steps.

use zk_blocking::recipes::Lock;

use super::{AUTH_AS_BOB, AUTH_AS_SUPER, acl_of, full_access_for, server_with_super_user_and_quotas};
use crate::prelude::*;

/// Returns the commands that copy the node `/stage`, whose data is "new", onto `/prod`.
fn copies(zk: &Zk, name: &str) -> [String; 5] {
    let export = temp_file(&format!("{name}.json"), zk.ok(&format!("{AUTH_AS_BOB} export /stage")).as_bytes());
    let folder = temp_folder(name);
    fs::write(folder.join("zknode.data"), "new").unwrap();
    [
        format!("import --overwrite /prod {export}"),
        "cp --overwrite /stage /prod".into(),
        "cp -r --overwrite /stage /prod".into(),
        "mirror /stage /prod".into(),
        format!("upload --overwrite {} /prod", folder.display()),
    ]
}

#[test]
fn another_acl_for_a_protected_node_needs_confirmation() {
    let [staging, production] = ["staging", "prod"].map(|user| vec![full_access_for("bob"), full_access_for(user)]);
    let (server, zk) = in_memory();
    zk.ok(&format!("create /stage new --acl {}", staging.join(",")));
    let run = |line: &str| zk.run(&format!("{AUTH_AS_BOB} {line}"));

    for copy in copies(&zk, "replaced-acl") {
        let (with_acl, without_acl, remedy) = if copy.starts_with("upload") {
            (format!("{copy} --acl {}", staging.join(",")), copy.clone(), "leave out --acl")
        } else {
            (copy.clone(), format!("{copy} --no-acl"), "add --no-acl")
        };
        let refusal = ["/prod: the node is protected", remedy, "--yes"];
        zk.ok(&format!("create /prod old --acl {}", production.join(",")));
        let before = server.dump("/prod");

        run(&with_acl).fails(exit::USAGE, &refusal);
        zk.run_with_stdin(&format!("{AUTH_AS_BOB} shell"), &*with_acl).fails(exit::USAGE, &refusal);
        if !copy.starts_with("cp") {
            let dry_run = run(&format!("{with_acl} --dry-run"));
            assert!(dry_run.code == Some(exit::USAGE) && dry_run.stdout_text().starts_with("~ /"), "{dry_run}");
        }
        assert_eq!(server.dump("/prod"), before);

        run(&without_acl).warns(&[]);
        assert_eq!((run("get /prod").ok(), acl_of(&server, "/prod")), ("new".into(), production.clone()));

        run(&format!("{with_acl} --yes")).warns(&refusal[..1]);
        assert_eq!(acl_of(&server, "/prod"), staging);
        zk.ok("rm /prod");
    }
}

#[test]
fn the_same_entries_or_an_open_node_need_no_confirmation() {
    on_each_server("same-entries", |zk| {
        let upload = format!("{AUTH_AS_BOB} upload --overwrite {} /prod", temp_folder("same-entries").display());
        zk.ok("create /prod");

        for acl in ["auth::cdrwa,ip:10.0.0.1:r", "auth::cdrwa,ip:10.0.0.1:r", "ip:10.0.0.1:r,auth::cdrwa"] {
            zk.ok(&format!("{upload} --acl {acl}"));
        }

        zk.run("get /prod").fails(exit::NO_AUTH, &[]);
    });
}

#[test]
fn data_for_the_container_of_a_lock_needs_confirmation() {
    const RISK: &str = "/prod: no client may write this node";
    let (server, zk) = server_with_super_user_and_quotas();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    zk.ok("create /stage new");

    for copy in copies(&zk, "container") {
        let _guard = Lock::new(&client, "/prod").unwrap().acquire().wait().unwrap();
        let before = server.dump("/prod");
        // The super user may write without another ACL.
        let without_acl = if copy.starts_with("upload") { "" } else { "--no-acl" };
        let with_acl = if copy.starts_with("upload") { "--acl world:anyone:cdrwa" } else { "" };

        zk.run(&format!("{copy} {with_acl}")).fails(exit::USAGE, &[RISK, "--yes"]);
        zk.run(&format!("{AUTH_AS_SUPER} {copy} {without_acl}")).fails(exit::USAGE, &[RISK]);
        assert_eq!(server.dump("/prod"), before);

        zk.run(&format!("{copy} {with_acl} --yes")).warns(&[RISK]);
        assert_eq!(zk.ok("get /prod"), "new");
        zk.ok("rm -r --yes /prod");
    }
}

#[test]
fn a_backup_of_a_container_is_restored_without_confirmation() {
    let (server, zk) = in_memory();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    let _guard = Lock::new(&client, "/app/lock").unwrap().acquire().wait().unwrap();

    zk.run_with_stdin("import --overwrite /app", zk.run("export /app").stdout).ok();
}

#[test]
fn more_than_ten_thousand_counter_steps_are_announced() {
    const NOTE: &[&str] = &["10001 steps, or 20002 writes", "--max-counter-steps", "--no-counters"];
    let (_server, zk) = in_memory();
    let file = |counter: u32| json!([{ "path": "/", "counter": counter }]).to_string();

    zk.run_with_stdin("import --dry-run /a", file(10_000)).ok();
    zk.run_with_stdin("import --dry-run /a", file(10_001)).exits_with(0, "+ /a\n~ /a counter 0 -> 10001\n", NOTE);
    zk.run_with_stdin("import /a", file(10_001)).warns(NOTE);

    zk.run("mirror --dry-run /a /b").exits_with(0, "+ / null\n~ / counter 0 -> 10001\n", NOTE);
    zk.run("cp -r /a /b").warns(NOTE);
    zk.run("mv /b /c").warns(NOTE);
    zk.ok("cp -r --no-counters /a /d");
    assert_eq!(zk.ok("create --sequential /c/"), "/c/0000010001\n");
}
