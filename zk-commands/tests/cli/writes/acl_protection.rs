//! Copying or importing a protected node must not expose its data. And `zk` needs confirmation if a
//! node loses its protection, for example because an open node overwrites it.
//!
//! Suppose that eve imports `/t` and `/t/a`, whose ACLs name only bob. With that ACL on `/t`, she
//! could not create the child. So `zk` adds a *temporary entry* for eve to the ACL, and removes it
//! at the end.
//!
//! An import first writes its root in a request of its own, and then the other nodes. Last, it
//! removes the temporary entries, from children before parents. A leaf never needs such an entry.

use super::{
    AUTH_AS_BOB, AUTH_AS_EVE, AUTH_AS_SUPER, ReplyAction, acl_of, connect_as, full_access_for, proxy_with_reply_hook,
    server_with_super_user_and_quotas, stderr_of_success,
};
use crate::prelude::*;

/// Returns a node of an export that only bob may use.
fn secret_node(path: &str) -> Value {
    json!({ "path": path, "data": "secret", "acl": [full_access_for("bob")] })
}

fn export_of_secret_nodes(paths: &[&str]) -> String {
    paths.iter().copied().map(secret_node).collect::<Value>().to_string()
}

#[test]
fn no_temporary_entry_is_added_if_the_acls_allow_the_copy() {
    on_each_server("no-entry", |zk| {
        zk.run_with_stdin(&format!("{AUTH_AS_BOB} import /t"), export_of_secret_nodes(&["/", "/a", "/a/b"])).ok();
        zk.ok(&format!("{AUTH_AS_BOB} cp -r /t /u"));

        for path in ["/t", "/t/a", "/u", "/u/a"] {
            // Removing a temporary entry would have raised the ACL version.
            assert_eq!(zk.json(&format!("{AUTH_AS_BOB} acl get {path}"))[0]["aversion"], 0, "{path}");
        }
    });
}

#[test]
fn nodes_whose_acls_exclude_the_importer_are_imported_in_any_order() {
    // More than a write batch of other nodes separates `/a` from its descendants in the export.
    let leaves: Vec<_> = (0..1100).map(|number| format!("/n{number}")).collect();
    let paths = ["/", "/a", "/b"].into_iter().chain(leaves.iter().map(String::as_str)).chain(["/a/x", "/a/x/y"]);
    let export = export_of_secret_nodes(&paths.collect::<Vec<_>>());
    let import = |zk: &Zk| {
        zk.run_with_stdin(&format!("{AUTH_AS_EVE} import --yes /t"), export.clone()).warns(&["need to undo it"]);

        let imported: Vec<Value> =
            serde_json::from_str(&zk.ok(&format!("{AUTH_AS_BOB} export --no-counters /t"))).unwrap();
        // The other five are `/`, `/a`, `/b`, `/a/x` and `/a/x/y`.
        assert_eq!(imported.len(), leaves.len() + 5);
        // No node has lost its data, or kept eve's temporary entry.
        let wrong_node = imported.iter().find(|node| **node != secret_node(node["path"].as_str().unwrap()));
        assert_eq!(wrong_node, None);
    };
    on_each_server("any-order", import);
    // The same must hold on the oldest supported version.
    let old = TestServer::builder().version(Version::V3_4).start().unwrap();
    import(&Zk::on(old.connect_string()));
}

#[test]
fn the_scheme_auth_means_only_the_credentials_of_the_command() {
    on_each_server("auth-scheme", |zk| {
        // The server expands `auth` to all identities of the session. Eve needs a temporary entry
        // on `/t` to create `/t/a`. If `zk` logged in with an extra identity for that entry, the
        // ACL of `/t/a` would name that identity too.
        let export = json!([secret_node("/"), { "path": "/a", "acl": ["auth::cdrwa"] }]);

        zk.run_with_stdin("--auth digest:eve:pw import --yes /t", export.to_string()).warns(&["need to undo it"]);

        assert_eq!(zk.ok("--auth digest:eve:pw acl get /t/a").trim(), full_access_for("eve"));
    });
}

#[test]
fn an_interrupted_import_leaves_extra_access_only_for_the_importer() {
    let (server, zk) = server_with_super_user_and_quotas();
    let server = Arc::new(server);
    let server_in_hook = server.clone();
    let proxy = proxy_with_reply_hook(server.address(), move |_| match server_in_hook.get("/t/a") {
        Some(_) => ReplyAction::DisconnectPermanently,
        None => ReplyAction::Forward,
    });
    let export = export_of_secret_nodes(&["/", "/a", "/a/b"]);

    let outcome = Zk::on(proxy.connect_string())
        .run_with_stdin(&format!("{AUTH_AS_EVE} --timeout {OUTAGE_TIMEOUT} import --yes /t"), export.clone());

    // `zk` writes the root `/t` alone first, and gets a reply to only that write. `/t` and `/t/a`
    // need a temporary entry, so that eve can create their children. The leaf `/t/a/b` needs none.
    outcome.fails(exit::CONNECTION, &["1 nodes were written before", "up to 2 nodes keep an entry"]);
    // Eve's temporary entry is left, so she can still delete the node.
    assert_eq!(acl_of(&server, "/t/a"), [full_access_for("bob"), full_access_for("eve")]);
    zk.ok(&format!("{AUTH_AS_EVE} rm -r /t/a"));
    zk.run_with_stdin(&format!("{AUTH_AS_SUPER} import --overwrite --yes /t"), export).warns(&["another ACL"]);
    for path in ["/t", "/t/a", "/t/a/b"] {
        assert_eq!(acl_of(&server, path), [full_access_for("bob")], "{path}");
    }
}

#[test]
fn a_user_in_both_the_old_and_the_new_acl_never_loses_access() {
    let (server, zk) = server_with_super_user_and_quotas();
    let export =
        |data, owner| json!([{ "path": "/", "data": data, "acl": [full_access_for(owner), full_access_for("app")] }]);
    // This needs no credentials: a create depends only on the parent's ACL.
    zk.run_with_stdin("import --yes /t", export("old", "bob").to_string()).warns(&["need to undo it"]);
    let server = Arc::new(server);
    let app = full_access_for("app");
    let server_in_hook = server.clone();
    let proxy = proxy_with_reply_hook(server.address(), move |_| {
        // Make the import fail if `app` is missing from the ACL after any request.
        if acl_of(&server_in_hook, "/t").contains(&app) {
            ReplyAction::Forward
        } else {
            ReplyAction::DisconnectPermanently
        }
    });

    let line = format!("{AUTH_AS_BOB} import --yes --overwrite /t");
    Zk::on(proxy.connect_string()).run_with_stdin(&line, export("new", "eve").to_string()).warns(&["need to undo it"]);

    assert_eq!(acl_of(&server, "/t"), [full_access_for("eve"), full_access_for("app")]);
}

#[test]
fn a_plain_export_and_import_keep_a_node_protected() {
    on_each_server("plain-export", |zk| {
        zk.ok("create /app");
        zk.ok(&format!("create /app/key password --acl {}", full_access_for("bob")));

        zk.run_with_stdin(&format!("{AUTH_AS_BOB} import /copy"), zk.ok(&format!("{AUTH_AS_BOB} export /app"))).ok();

        zk.run("get /copy/key").fails(exit::NO_AUTH, &[]);
        assert_eq!(zk.ok(&format!("{AUTH_AS_BOB} get /copy/key")), "password");
    });
}

#[test]
fn the_example_in_the_help_keeps_nodes_protected() {
    let (_server, zk) = in_memory();
    zk.ok(&format!("create /app password --acl {}", full_access_for("bob")));
    let help = zk.ok("--help");
    let example = help.lines().find_map(|line| line.trim().strip_prefix("zk export ")).unwrap();
    let (arguments, _output_file) = example.split_once('>').unwrap();

    let export = zk.ok(&format!("{AUTH_AS_BOB} export {arguments}"));
    zk.run_with_stdin("import --yes /copy", export).warns(&["need to undo it"]);

    zk.run("get /copy").fails(exit::NO_AUTH, &[]);
}

#[test]
fn a_concurrent_change_never_pairs_secret_data_with_an_open_acl() {
    for line in ["cp /a /b", "mirror /a /b"] {
        let (server, zk) = server_with_super_user_and_quotas();
        zk.ok(&format!("create /a secret --acl {}", full_access_for("bob")));
        let mut other = Some(connect_as(&server.connect_string(), "bob:pw"));
        let proxy = proxy_with_reply_hook(server.address(), move |op| {
            // Once, right after `zk` has read the secret data: replace it, and open the node.
            if let Some(other) = other.take_if(|_| op == OpCode::GetData) {
                other.set_data("/a", b"public").wait().unwrap();
                other.set_acl("/a", &Acl::open()).wait().unwrap();
            }
            ReplyAction::Forward
        });

        stderr_of_success(Zk::on(proxy.connect_string()).run(&format!("{AUTH_AS_BOB} {line}")));

        // `zk` has noticed the change between its reads of the data and the ACL, and has read both
        // again.
        assert_eq!(zk.ok("get /b"), "public");
    }
}

// A server masks the hashes of `digest` entries for a client without the `ADMIN` permission.
#[test]
fn an_acl_with_masked_hashes_is_neither_compared_nor_written() {
    let (server, zk) = server_with_super_user_and_quotas();
    zk.ok("create /old");
    zk.ok(&format!("create /old/secret s --acl {} --acl world:anyone:r", full_access_for("bob")));

    stderr_of_success(zk.run(&format!("{AUTH_AS_SUPER} mirror /old /new")));

    for line in ["mirror /old /new", "diff /old /new"] {
        zk.run(line).fails(exit::NO_AUTH, &["/old/secret: the server hides hashes"]);
    }
    // Bob can still write, so the failed mirror has not replaced his hash with the mask.
    zk.ok(&format!("{AUTH_AS_BOB} set /new/secret t"));

    // An anonymous export has masked hashes, so it fails. The import takes bob's real hash from the
    // target.
    let masked = String::from_utf8(zk.run("export /old").stdout).unwrap() + "]";
    zk.run_with_stdin(&format!("{AUTH_AS_SUPER} import --overwrite /new"), masked).ok();
    assert_eq!(acl_of(&server, "/new/secret"), acl_of(&server, "/old/secret"));
}

#[test]
fn an_export_with_masked_hashes_is_no_backup_and_names_the_remedy() {
    on_each_server("masked-export", |zk| {
        zk.ok(&format!("create /old value --acl {},world:anyone:r", full_access_for("bob")));

        let export = zk.run("export /old");

        assert!(export.code == Some(exit::NO_AUTH) && export.stderr.contains("add --no-acl"), "{export}");
        zk.run_with_stdin("import /new", &*export.stdout).fails(exit::NO_AUTH, &["hides hashes"]);
        zk.run_with_stdin("import --no-acl /new", export.stdout).fails(exit::ERROR, &["export again with --no-acl"]);
        zk.run_with_stdin("import --no-acl /new", zk.ok("export --no-acl /old")).ok();
        assert_eq!(zk.ok("get /new"), "value");
    });
}

#[test]
fn an_import_interrupted_while_setting_final_acls_can_be_rerun() {
    let (server, zk) = server_with_super_user_and_quotas();
    let acl = [full_access_for("bob"), "world:anyone:r".into()];
    let paths = ["/", "/a", "/a/b"];
    let export = paths.map(|path| json!({ "path": path, "acl": acl })).into_iter().collect::<Value>().to_string();
    let proxy = proxy_with_reply_hook(server.address(), |op| {
        if op == OpCode::SetAcl { ReplyAction::DisconnectPermanently } else { ReplyAction::Forward }
    });
    let line = format!("{AUTH_AS_EVE} --timeout {OUTAGE_TIMEOUT} import --yes /t");
    Zk::on(proxy.connect_string()).run_with_stdin(&line, export.clone()).fails(exit::CONNECTION, &["keep an entry"]);

    let stderr = stderr_of_success(zk.run_with_stdin(&format!("{AUTH_AS_EVE} import --yes --overwrite /t"), export));

    // Two nodes got their final ACL in the first run: the leaf `/t/a/b` when it was created, and
    // `/t/a` from the `setACL` whose reply was lost. Eve now lacks `ADMIN` on both. She can neither
    // see bob's hash nor set the ACL again, so the second run leaves them as they are.
    assert!(stderr.contains("2 nodes keep their ACLs"), "{stderr}");
    for path in ["/t", "/t/a", "/t/a/b"] {
        assert_eq!(acl_of(&server, path), acl);
    }
}

#[test]
fn a_command_that_opens_a_protected_node_needs_confirmation() {
    const RISK: &str = "/prod is protected, but its new ACL grants more to all clients";
    let upload = format!("upload --overwrite --acl world:anyone:cdrwa {} /prod", temp_folder("opening").display());
    for line in ["cp --overwrite /stage /prod", "mirror /stage /prod", "import --overwrite /prod", &upload] {
        let (server, zk) = in_memory();
        zk.ok("create /stage new");
        zk.ok(&format!("create /prod old --acl {}", full_access_for("bob")));
        let before = server.dump("/prod");
        // Early exports from Keeper have an empty ACL for an open node.
        let run = |option| zk.run_with_stdin(&format!("{AUTH_AS_BOB} {option} {line}"), r#"[{"path":"/","acl":[]}]"#);

        run("").fails(exit::USAGE, &[RISK, "--yes"]);
        assert_eq!(server.dump("/prod"), before);

        run("--yes").warns(&[RISK]);
        assert_eq!(acl_of(&server, "/prod"), ["world:anyone:cdrwa"]);
    }
}

#[test]
fn import_refuses_open_nodes_below_a_protected_parent() {
    for parent_exists in [false, true] {
        let (server, zk) = server_with_super_user_and_quotas();
        if parent_exists {
            zk.ok(&format!("create /t old --acl {}", full_access_for("bob")));
        }
        let export = json!([secret_node("/"), { "path": "/a" }, { "path": "/b" }]).to_string();

        let before = server.dump("/");

        let outcome = zk.run_with_stdin(&format!("{AUTH_AS_BOB} import --overwrite /t"), export);

        // The export has an ACL for `/t`, but none for the children, which do not inherit it.
        outcome.fails(exit::USAGE, &["/t/a: the new node would be open", "/t is protected"]);
        assert_eq!(server.dump("/"), before);
    }
}

#[test]
fn an_import_whose_new_nodes_are_as_protected_as_their_parents_does_not_warn() {
    let open = json!({ "path": "/", "acl": ["world:anyone:cdrwa"] });
    for export in [export_of_secret_nodes(&["/", "/a"]), json!([open, { "path": "/a" }]).to_string()] {
        let (_server, zk) = server_with_super_user_and_quotas();

        let stderr = stderr_of_success(zk.run_with_stdin(&format!("{AUTH_AS_BOB} import /t"), export));

        assert!(!stderr.contains("is protected"), "{stderr}");
    }
}

#[test]
fn overwriting_a_read_only_node_never_shows_its_secret_to_other_clients() {
    let only_bob = format!("digest:{}:ra", zk_blocking::acl::digest_id("bob", "pw"));
    let public = ("public", "world:anyone:ra");
    let secret = ("secret", only_bob.as_str());
    // Neither ACL allows the write, so the import needs a temporary entry.
    for ((old_data, old_acl), (new_data, new_acl)) in [(secret, public), (public, secret)] {
        let (server, anonymous) = in_memory();
        anonymous.ok(&format!("{AUTH_AS_BOB} create /t {old_data} --acl {old_acl}"));
        let (sender, reads) = std::sync::mpsc::channel();
        let proxy = proxy_with_reply_hook(server.address(), move |_| {
            _ = sender.send(anonymous.run("get /t").stdout_text().to_owned());
            ReplyAction::Forward
        });
        let export = json!([{ "path": "/", "data": new_data, "acl": [new_acl] }]).to_string();

        let line = format!("{AUTH_AS_BOB} import --yes --overwrite /t");
        stderr_of_success(Zk::on(proxy.connect_string()).run_with_stdin(&line, export));

        let reads = Vec::from_iter(reads.try_iter());
        assert!(reads.contains(&"public".into()) && !reads.contains(&"secret".into()), "{reads:?}");
        assert_eq!(server.node("/t").unwrap().data.unwrap(), new_data);
        assert_eq!(acl_of(&server, "/t"), [new_acl]);
    }
}

#[test]
fn with_kafkas_acl_a_node_below_an_unreadable_parent_is_private() {
    let (server, zk) = in_memory();
    let kafka = temp_file("unreadable-parent-kafka", b"zookeeper.set.acl=true\n");
    zk.ok("create /inbox");
    zk.set_irreversible_acl("/inbox", "world:anyone:c");

    stderr_of_success(zk.run(&format!("{AUTH_AS_BOB} --client-config {kafka} create /inbox/new secret")));

    assert_eq!(acl_of(&server, "/inbox/new"), [full_access_for("bob")]);
}

#[test]
fn a_mirror_does_not_copy_a_quota_whose_password_hashes_are_hidden() {
    let (server, zk) = in_memory();
    zk.ok("create /a");
    zk.ok("quota /a --nodes 10");
    stderr_of_success(zk.run(&format!("{AUTH_AS_BOB} acl set -R /zookeeper/quota/a auth::cdrwa,world:anyone:r")));
    let before = server.dump("/");

    zk.run("mirror /a /b").fails(exit::NO_AUTH, &["hides hashes", "the quota of /a was not copied"]);
    assert_eq!(server.dump("/"), before);

    stderr_of_success(zk.run("mirror /a /b --no-acl"));
    assert_eq!(acl_of(&server, "/zookeeper/quota/b/zookeeper_limits"), ["world:anyone:cdrwa"]);
}

#[test]
fn mirror_follow_does_not_copy_a_new_node_whose_password_hashes_are_hidden() {
    let (server, zk) = in_memory();
    zk.ok("create /a");
    let mut live_mirror = zk.start("mirror /a /b --follow");
    live_mirror.wait_for_stderr("following");

    zk.ok(&format!("{AUTH_AS_BOB} create /a/new --acl auth::cdrwa,world:anyone:r"));

    let Exited { status, stderr } = live_mirror.wait_for_exit();
    assert_eq!(status.code(), Some(exit::NO_AUTH), "{stderr}");
    assert!(stderr.contains("/a/new: the server hides hashes"), "{stderr}");
    assert!(server.get("/b/new").is_none());
}

#[test]
fn a_protected_quota_is_reported_by_an_export_and_not_deleted() {
    let (server, zk) = in_memory();
    zk.ok("create /a");
    zk.ok("quota /a --nodes 10");
    stderr_of_success(zk.run(&format!("{AUTH_AS_BOB} acl set -R /zookeeper/quota/a auth::cdrwa")));
    let before = server.dump("/");

    let stderr = stderr_of_success(zk.run("export --acl --counters /a"));
    assert!(stderr.contains("not all quotas could be read"), "{stderr}");

    zk.run("quota /a --delete").fails(exit::NO_AUTH, &["permission missing"]);
    assert_eq!(server.dump("/"), before);
}

/// Otherwise the export could combine secret data with an ACL that never applied to it.
#[test]
fn an_export_rereads_a_node_whose_acl_changes_and_gives_up_if_it_keeps_changing() {
    for (changes, is_exported) in [(2, true), (usize::MAX, false)] {
        let (server, zk) = in_memory();
        zk.ok("create /t");
        let other = zk_blocking::connect(&server.connect_string()).unwrap();
        let mut changed = 0;
        let proxy = proxy_with_reply_hook(server.address(), move |op| {
            if matches!(op, OpCode::GetData | OpCode::MultiRead) && changed < changes {
                changed += 1;
                other.set_data("/t", changed.to_string().as_bytes()).wait().unwrap();
                other.set_acl("/t", &Acl::open()).wait().unwrap();
            }
            ReplyAction::Forward
        });

        let outcome = Zk::on(proxy.connect_string()).run("export --acl /t");

        if is_exported {
            assert_eq!(serde_json::from_str::<Value>(outcome.stdout_text()).unwrap()[0]["data"], "2", "{outcome}");
        } else {
            assert_eq!(outcome.code, Some(exit::CONFLICT), "{outcome}");
            assert!(!outcome.stdout_text().contains("world:anyone"), "{outcome}");
        }
    }
}
