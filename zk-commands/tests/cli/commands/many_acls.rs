//! Access control lists of large trees, which are read over several connections.
//!
//! Each ACL needs a request of its own, and a server reads only one request per connection each
//! time it wakes up. Several connections therefore save it CPU time. So `zk` walks the tree and
//! reads the data in one session, and opens extra sessions to share the ACL reads.

use crate::prelude::*;

/// Above 5,000 nodes, `zk` reads ACLs over `--connections` sessions, by default 8.
const NODES: usize = 9_000;
const ACLS: [&str; 3] = ["world:anyone:r", "world:anyone:ra", "world:anyone:rwa"];
/// Without `--acl`, `create` reads the parent's ACL, which a test would count.
const CREATE_WITHOUT_ACL_READ: &str = "create /t --acl world:anyone:cdrwa";

/// Creates `/t`. Each node's data is the text of its ACL, so an export shows by itself whether an
/// ACL has ended up at the wrong node. `shift` chooses which node gets which ACL.
fn create_tree(zk: &Zk, shift: usize) {
    let node = |path: String, acl: &str| json!({ "path": path, "data": acl, "acl": [acl] });
    let mut nodes = vec![node("/".into(), "world:anyone:cdrwa")];
    nodes.extend((1..NODES).map(|number| node(format!("/{number}"), ACLS[(number + shift) % ACLS.len()])));
    zk.run_with_stdin("import /t", Value::from(nodes).to_string()).ok();
}

#[track_caller]
fn assert_each_acl_matches_data(exported: &str) {
    let nodes: Vec<Value> = serde_json::from_str(exported).unwrap();
    assert_eq!(nodes.len(), NODES);
    assert_eq!(nodes.iter().find(|node| node["acl"] != json!([node["data"]])), None);
}

/// Runs a command line, and returns how many sessions it has used, counted as they close.
fn count_sessions(server: &TestServer, zk: &Zk, line: &str) -> u64 {
    let closed = |requests: BTreeMap<OpCode, u64>| requests[&OpCode::CloseSession];
    let before = closed(server.requests());
    zk.ok(line);
    closed(server.requests()) - before
}

#[test]
#[ignore = "nightly"]
fn each_node_of_a_large_copy_keeps_its_acl() {
    on_each_server("many-acls", |zk| {
        create_tree(zk, 0);

        zk.ok("cp -r /t /u");

        assert_each_acl_matches_data(&zk.ok("export --acl --connections 1 /u"));
    });
}

#[test]
fn more_sessions_are_opened_only_for_the_acls_of_a_large_tree() {
    let (server, zk) = in_memory();
    create_tree(&zk, 0);

    let lines = ["export --acl /t", "export --acl --connections 2 /t", "export --no-acl /t", "export --acl /t/1"];

    // `zk` uses 8 sessions by default, and 2 on request. One is enough without ACLs, or for the
    // single node `/t/1`.
    assert_eq!(lines.map(|line| count_sessions(&server, &zk, line)), [8, 2, 1, 1]);
    assert_eq!(server.sessions(), []);
}

#[test]
fn an_acl_read_that_times_out_is_not_retried() {
    let (server, outcome) = with_growing_timeout(|timeout| {
        let (server, zk) = in_memory();
        zk.ok(CREATE_WITHOUT_ACL_READ);
        server.swallow_reply(OpCode::GetAcl);
        let outcome = zk.run(&format!("--timeout {timeout} cp /t /u"));
        server.requests().contains_key(&OpCode::GetAcl).then_some((server, outcome))
    });

    outcome.fails(exit::CONNECTION, &["zk: /t", "no reply in time"]);

    // Only a read that fails in an extra session is retried. This small tree has no such session.
    assert_eq!(server.requests()[&OpCode::GetAcl], 1);
}

#[test]
fn a_walk_that_times_out_ends_the_command_before_it_reads_acls() {
    let (server, outcome) = with_growing_timeout(|timeout| {
        let (server, zk) = in_memory();
        zk.ok(CREATE_WITHOUT_ACL_READ);
        let client = zk_blocking::connect(&server.connect_string()).unwrap();
        // Enough children for the walk to batch its reads.
        for child in 0..200 {
            Wait::wait(client.create(&format!("/t/{child}"), b"")).unwrap();
        }
        // With `--small-nodes`, the walk reads the children in a `multiRead`. When that times out,
        // `zk` has read the data of `/t`, but not its ACL. It must not request the ACL now: on an
        // unresponsive server, that would take another timeout.
        server.swallow_reply(OpCode::MultiRead);
        let outcome = zk.run(&format!("--timeout {timeout} --small-nodes 1K cp -r /t /u"));
        server.requests().contains_key(&OpCode::MultiRead).then_some((server, outcome))
    });

    outcome.fails(exit::CONNECTION, &["zk: /t", "no reply in time"]);

    assert_eq!(server.requests().get(&OpCode::GetAcl), None);
}

#[test]
#[ignore = "nightly"]
fn a_server_that_refuses_more_connections_gives_the_same_result() {
    let server = TestServer::builder().options(|options| options.max_connections_per_address = 2).start().unwrap();
    let zk = Zk::on(server.connect_string());
    create_tree(&zk, 0);

    assert_each_acl_matches_data(&zk.ok("export --acl /t"));
}

#[test]
#[ignore = "nightly"]
fn a_process_with_few_file_descriptors_gives_the_same_result() {
    let (_server, zk) = in_memory();
    create_tree(&zk, 0);
    // `zk` opens an extra session only if five descriptors are free for it. So 20 are too few for
    // all seven extra sessions.
    let mut shell = isolated_command("sh");
    shell.args(["-c", r#"ulimit -n 20 && exec "$0" export --acl /t"#, crate::zk_binary()]);

    let output = shell.env("ZK_SERVERS", zk.servers()).output().unwrap();

    assert_each_acl_matches_data(&Outcome::of(output).ok());
}

#[test]
fn acls_from_a_server_with_another_state_are_read_again() {
    // An extra session may reach a server whose state differs from that of the walk's server. `zk`
    // detects this by comparing the `czxid` and `aversion` of the two reads, and then rereads the
    // node in the walk's session.
    //
    // Two unrelated servers imitate that, with the same paths but different ACLs. A new epoch gives
    // the nodes of the second server different `czxid`s.
    let [(first, on_first), (second, on_second)] = [in_memory(), in_memory()];
    second.begin_epoch();
    create_tree(&on_first, 0);
    create_tree(&on_second, 1);
    let zk = Zk::on(format!("{},{}", first.connect_string(), second.connect_string()));

    // The maximum of 32 sessions makes it almost certain that both servers get some.
    assert_each_acl_matches_data(&zk.ok("export --acl --connections 32 /t"));

    assert!([first, second].iter().all(|server| server.requests().contains_key(&OpCode::GetAcl)));
}
