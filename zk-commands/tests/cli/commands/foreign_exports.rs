//! `import` with compressed files, and with the exports of other programs.

use flate2::{Compression, write::GzEncoder};

use crate::{prelude::*, server_files::fixture_dir};

pub(crate) fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text).unwrap();
    encoder.finish().unwrap()
}

/// A sample tree as the program zk-shell exports it, with a child before its parent.
/// `perms` is ZooKeeper's bit set: 17 is read and admin, and 31 is all permissions.
const ZK_SHELL: &str = r#"{
    "/prod/app/binary": {
        "content": "/wA=",
        "acls": [{"perms": 17, "id": {"scheme": "world", "id": "anyone"}}]
    },
    "/prod/app": {"content": "aGVsbG8=", "acls": [{"perms": 31, "id": {"scheme": "world", "id": "anyone"}}]},
    "/prod/app-2": {"content": null, "acls": []}
}"#;

/// The same tree, as ZooNavigator exports the nodes `app` and `app-2`.
fn zoonavigator() -> String {
    let node = |path: &str, data: &str, permissions: &[&str], children: Value| {
        let acl = json!([{ "id": "anyone", "scheme": "world", "permissions": permissions }]);
        // `h` is the node itself, and `t` its children.
        json!({ "h": { "acl": acl, "path": path, "data": data }, "t": children })
    };
    let all = ["create", "read", "write", "delete", "admin"];
    let binary = node("/app/binary", "/wA=", &["admin", "read"], json!([]));
    json!([node("/app", "aGVsbG8=", &all, json!([binary])), node("/app-2", "", &all, json!([]))]).to_string()
}

#[track_caller]
fn assert_sample_tree(zk: &Zk, parent: &str) {
    assert_eq!(zk.ok(&format!("ls {parent}")), "app\napp-2\n");
    assert_eq!(zk.ok(&format!("get {parent}/app")), "hello");
    assert_eq!(zk.run(&format!("get {parent}/app/binary")).stdout, b"\xff\x00");
    assert_eq!(zk.ok(&format!("acl get {parent}/app/binary")), "world:anyone:ra\n");
}

#[test]
fn exports_of_other_programs_are_imported_below_the_path() {
    on_each_server("foreign", |zk| {
        zk.run_with_stdin("import /one", ZK_SHELL).ok();
        assert_sample_tree(zk, "/one/prod");

        zk.ok(&format!("import /two {}", temp_file("znode-export.gz", &gzip(zoonavigator().as_bytes()))));
        assert_sample_tree(zk, "/two");

        zk.run_with_stdin("import /three", gzip(zk.ok("export --acl /two").as_bytes())).ok();
        assert_sample_tree(zk, "/three");
    });
}

#[test]
fn existing_parents_that_are_not_in_the_export_keep_their_data() {
    let (_server, zk) = in_memory();
    zk.ok("create /prod kept");

    zk.run_with_stdin("import /", ZK_SHELL).ok();
    zk.run_with_stdin("import /prod", zoonavigator()).fails(exit::CONFLICT, &["/prod/app: node exists"]);
    zk.run_with_stdin("import --overwrite /prod", zoonavigator()).ok();

    assert_sample_tree(&zk, "/prod");
    assert_eq!(zk.ok("get /prod"), "kept");
}

#[test]
fn unsupported_or_invalid_files_are_rejected_before_any_write() {
    let (server, zk) = in_memory();
    let snapshot = fs::read(format!("{}/snapshot.20", fixture_dir("3.9.3"))).unwrap();
    let compressed = gzip(ZK_SHELL.as_bytes());
    let changed = |old: &str, new: &str| ZK_SHELL.replace(old, new).into_bytes();
    for (contents, message) in [
        (b"<?xml version=\"1.0\"?><root/>".to_vec(), "unknown format (XML)"),
        (b"/a=key=value\n".to_vec(), "unknown format; expected"),
        (br#"{"name": "a", "children": []}"#.to_vec(), "unknown format of JSON"),
        (br#"[{"name": "a"}]"#.to_vec(), "unknown format of JSON"),
        // This has a `path`, like `zk`'s own format, but that format does not nest `children`.
        (br#"[{"path": "/a", "children": []}]"#.to_vec(), "unknown format"),
        (br#"{"/a": "value"}"#.to_vec(), "/a: unknown format"),
        // A small file that unpacks to 8 MiB of data, which exceeds the size limit for one node.
        ([gzip(br#"[{"path":"/"},{"data":""#), gzip(&vec![b'x'; 1 << 20]).repeat(8)].concat(), "for a node in JSON"),
        (gzip(&snapshot), "zk snapshot --export"),
        // The file ends within gzip's 8-byte trailer, so the JSON itself is complete.
        (compressed[..compressed.len() - 6].to_vec(), "standard input: "),
        (changed("aGVsbG8=", "hello!"), "/prod/app: \"content\" is not Base64"),
        (changed("17", "\"r\""), "/prod/app/binary: \"acls\" is not a valid ACL"),
        (changed("/prod/app-2", "/../app-2"), "invalid path"),
        (zoonavigator().replace("/app-2", "/app").into_bytes(), "/app: the file contains this node twice"),
    ] {
        zk.run_with_stdin("import /t", contents).fails(exit::ERROR, &[message]);

        assert!(server.get("/t").is_none(), "{message}");
    }
    zk.run(&format!("import /t {}", fixture_dir("3.9.3"))).fails(exit::USAGE, &["zk upload"]);
}

#[test]
fn unknown_fields_are_ignored_and_the_last_of_equal_keys_counts() {
    for file in [
        r#"{"/a/b": 1, "/a-b": {"content": ""}, "/a/b": {"content": 1, "stat": [{}], "content": "eA=="}}"#,
        r#"[{"t": [{"h": 1, "h": {"data": "eA==", "path": "/other/b", "meta": {}}, "t": []}],
             "h": {"path": "/a", "data": null}}, {"h": {"path": "/a-b", "data": ""}, "t": [], "x": 1}]"#,
    ] {
        let (_server, zk) = in_memory();

        assert_eq!(zk.run_with_stdin("import -n /t", file).ok(), "+ /t\n+ /t/a\n+ /t/a/b\n+ /t/a-b\n");
        zk.run_with_stdin("import /t", file).ok();

        assert_eq!(zk.ok("get /t/a/b"), "x");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_large_export_is_imported_with_little_memory() {
    const NODES: usize = 40_000;
    let (_server, zk) = in_memory();
    for (frame, node) in [
        ("{#}", r#""/n#":{"content":"eA==","acls":[{"perms":31,"id":{"scheme":"world","id":"anyone"}}]}"#),
        ("[#]", r#"{"h":{"path":"/n#","data":"","acl":[{"scheme":"world","id":"anyone","permissions":[]}]},"t":[]}"#),
    ] {
        let nodes: Vec<_> = (0..NODES).map(|index| node.replace('#', &index.to_string())).collect();
        let file = temp_file("large-export", frame.replace('#', &nodes.join(",")).as_bytes());

        // The limit is in KiB. As JSON values, the nodes would take about 100 MB.
        let changes = zk.run_in_bash(&format!("ulimit -d 60000; zk import -n /t {file}")).ok();

        assert_eq!(changes.lines().count(), NODES + 1);
    }
}
