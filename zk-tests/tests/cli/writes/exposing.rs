//! No command leaves a node more open than its source.

use super::{BOB, EVE, Reply, SUPER, connect_as, list_of, notes, owned_by, relay, strict_server};
use crate::prelude::*;

/// Returns a node of an export that only bob may use.
fn secret(path: &str) -> Value {
    json!({ "path": path, "data": "secret", "acl": [owned_by("bob")] })
}

fn secrets(paths: &[&str]) -> String {
    paths.iter().copied().map(secret).collect::<Value>().to_string()
}

#[test]
fn credentials_that_the_lists_allow_need_no_other_entry() {
    on_each_server("no-entry", |zk| {
        zk.run_with(&format!("{BOB} import /t"), secrets(&["/", "/a", "/a/b"])).ok();
        zk.ok(&format!("{BOB} cp -r /t /u"));

        for path in ["/t", "/t/a", "/u", "/u/a"] {
            assert_eq!(zk.json(&format!("{BOB} acl get {path}"))[0]["aversion"], 0, "{path}");
        }
    });
}

#[test]
fn nodes_that_lock_the_importer_out_are_complete_in_any_order() {
    let leaves: Vec<_> = (0..1100).map(|number| format!("/n{number}")).collect();
    let paths = ["/", "/a", "/b"].into_iter().chain(leaves.iter().map(String::as_str)).chain(["/a/x", "/a/x/y"]);
    let export = secrets(&paths.collect::<Vec<_>>());
    let import = |zk: &Zk| {
        zk.run_with(&format!("{EVE} import /t"), export.clone()).ok();

        let imported: Vec<Value> = serde_json::from_str(&zk.ok(&format!("{BOB} export --acl /t"))).unwrap();
        assert_eq!(imported.len(), 1105);
        assert_eq!(imported.iter().find(|node| **node != secret(node["path"].as_str().unwrap())), None);
    };
    on_each_server("any-order", import);
    let old = TestServer::builder().version(Version::V3_4).start().unwrap();
    import(&Zk::on(old.connect_string()));
}

#[test]
fn the_scheme_auth_means_only_the_credentials_of_the_command() {
    on_each_server("auth-scheme", |zk| {
        let export = json!([secret("/"), { "path": "/a", "acl": ["auth::cdrwa"] }]);

        zk.run_with("--auth digest:eve:pw import /t", export.to_string()).ok();

        assert_eq!(zk.ok("--auth digest:eve:pw acl get /t/a").trim(), owned_by("eve"));
    });
}

#[test]
fn an_interrupted_import_is_open_to_its_own_credentials_and_no_others() {
    let (server, zk) = strict_server();
    let server = Arc::new(server);
    let watched = server.clone();
    let relay = relay(server.address(), move |_| match watched.get("/t/a") {
        Some(_) => Reply::CutForGood,
        None => Reply::Pass,
    });
    let export = secrets(&["/", "/a", "/a/b"]);

    let outcome = Zk::on(relay.connect_string()).run_with(&format!("{EVE} --timeout 2s import /t"), export.clone());

    outcome.fails(6, &["1 nodes were written before", "up to 2 nodes keep an entry"]);
    assert_eq!(list_of(&server, "/t/a"), [owned_by("bob"), owned_by("eve")]);
    zk.ok(&format!("{EVE} rm -r /t/a"));
    zk.run_with(&format!("{SUPER} import --overwrite /t"), export).ok();
    assert_eq!(["/t", "/t/a", "/t/a/b"].map(|path| list_of(&server, path).join(",")), [0; 3].map(|_| owned_by("bob")));
}

#[test]
fn a_reader_of_the_old_and_the_new_list_can_read_throughout() {
    let (server, zk) = strict_server();
    let export = |data, owner| json!([{ "path": "/", "data": data, "acl": [owned_by(owner), owned_by("app")] }]);
    zk.run_with("import /t", export("old", "bob").to_string()).ok();
    let server = Arc::new(server);
    let app = owned_by("app");
    let watched = server.clone();
    let relay =
        relay(
            server.address(),
            move |_| {
                if list_of(&watched, "/t").contains(&app) { Reply::Pass } else { Reply::CutForGood }
            },
        );

    let line = format!("{BOB} import --overwrite /t");
    Zk::on(relay.connect_string()).run_with(&line, export("new", "eve").to_string()).ok();

    assert_eq!(list_of(&server, "/t"), [owned_by("eve"), owned_by("app")]);
}

#[test]
fn an_export_without_lists_warns_of_protected_nodes() {
    on_each_server("export-warns", |zk| {
        zk.ok("create -p /app/open");
        zk.ok("export /app");
        zk.ok(&format!("create /app/key password --acl {}", owned_by("bob")));

        let said = notes(zk.run(&format!("{BOB} export /app")));

        assert!(said.contains("/app/key is protected") && said.contains("--acl"), "{said}");
        zk.ok(&format!("{BOB} export --no-acl /app"));
    });
}

#[test]
fn the_example_in_the_help_keeps_nodes_protected() {
    let (_server, zk) = in_memory();
    zk.ok(&format!("create /app password --acl {}", owned_by("bob")));
    let help = zk.ok("--help");
    let example = help.lines().find_map(|line| line.trim().strip_prefix("zk export ")).unwrap();

    let export = zk.ok(&format!("{BOB} export {}", example.split_once('>').unwrap().0));
    zk.run_with("import /copy", export).ok();

    zk.run("get /copy").fails(5, &[]);
}

#[test]
fn a_secret_does_not_get_the_list_of_the_node_that_has_replaced_it() {
    for line in ["cp /a /b", "mirror /a /b"] {
        let (server, zk) = strict_server();
        zk.ok(&format!("create /a secret --acl {}", owned_by("bob")));
        let mut other = Some(connect_as(&server.connect_string(), "bob:pw"));
        let relay = relay(server.address(), move |op| {
            if let Some(other) = other.take_if(|_| op == OpCode::GetData) {
                other.set_data("/a", b"public").wait().unwrap();
                other.set_acl("/a", &Acl::open()).wait().unwrap();
            }
            Reply::Pass
        });

        notes(Zk::on(relay.connect_string()).run(&format!("{BOB} {line}")));

        assert_eq!(zk.ok("get /b"), "public");
    }
}

#[test]
fn a_list_with_hidden_hashes_is_never_equal_and_never_replaces_the_hashes() {
    let (server, zk) = strict_server();
    zk.ok(&format!("create -p /old/secret s --acl {} --acl world:anyone:r", owned_by("bob")));

    notes(zk.run(&format!("{SUPER} mirror /old /new")));

    for line in ["mirror /old /new", "diff /old /new"] {
        zk.run(line).fails(5, &["/old/secret: the server hides hashes"]);
    }
    zk.ok(&format!("{BOB} set /new/secret t"));

    let masked = String::from_utf8(zk.run("export --acl /old").stdout).unwrap();
    zk.run_with(&format!("{SUPER} import --overwrite /new"), masked).ok();
    assert_eq!(list_of(&server, "/new/secret"), list_of(&server, "/old/secret"));
}

#[test]
fn an_import_that_ended_among_its_last_lists_can_be_run_again() {
    let (server, zk) = strict_server();
    let list = [owned_by("eve"), "world:anyone:r".into()];
    let paths = ["/", "/a", "/a/b"];
    let export = paths.map(|path| json!({ "path": path, "acl": list })).into_iter().collect::<Value>().to_string();
    let relay = relay(server.address(), |op| if op == OpCode::SetAcl { Reply::CutForGood } else { Reply::Pass });
    let line = format!("{BOB} --timeout 2s import /t");
    Zk::on(relay.connect_string()).run_with(&line, export.clone()).fails(6, &["keep an entry"]);

    let said = notes(zk.run_with(&format!("{BOB} import --overwrite /t"), export));

    assert!(said.contains("2 nodes keep their lists"), "{said}");
    for path in ["/t", "/t/a", "/t/a/b"] {
        assert_eq!(list_of(&server, path), list);
    }
}

#[test]
fn a_command_that_opens_a_protected_node_says_so() {
    for line in ["cp --overwrite /stage /prod", "mirror /stage /prod", "import --overwrite /prod"] {
        let (_server, zk) = in_memory();
        zk.ok("create /stage new");
        zk.ok(&format!("create /prod old --acl {}", owned_by("bob")));

        let said = notes(zk.run_with(&format!("{BOB} {line}"), zk.ok("export --acl /stage")));

        assert!(said.contains("/prod is protected, but its new list grants more to all clients"), "{said}");
    }
}

#[test]
fn an_import_says_that_a_node_without_an_acl_is_open_below_one_that_the_file_protects() {
    for exists in [false, true] {
        let (server, zk) = strict_server();
        if exists {
            zk.ok(&format!("create /t old --acl {}", owned_by("bob")));
        }
        let export = json!([secret("/"), { "path": "/a" }, { "path": "/b" }]).to_string();

        let said = notes(zk.run_with(&format!("{BOB} import --overwrite /t"), export));

        assert_eq!(list_of(&server, "/t/a"), ["world:anyone:cdrwa"]);
        assert_eq!(said.matches("/t is protected, but new nodes without a list are open").count(), 1, "{said}");
    }
}

#[test]
fn an_import_whose_new_nodes_are_as_protected_as_their_parents_does_not_warn() {
    let open = json!({ "path": "/", "acl": ["world:anyone:cdrwa"] });
    for export in [secrets(&["/", "/a"]), json!([open, { "path": "/a" }]).to_string()] {
        let (_server, zk) = strict_server();

        let said = notes(zk.run_with(&format!("{BOB} import /t"), export));

        assert!(!said.contains("is protected"), "{said}");
    }
}
