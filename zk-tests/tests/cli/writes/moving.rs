//! `mv`.

use zk_blocking::acl::Perms;

use super::{BOB, Reply, relay};
use crate::prelude::*;

/// With this limit, the tree of [`create_tree`] does not fit into a request.
const SMALL: &str = "--max-size 2k";

fn create_tree(zk: &Zk) {
    let data = "x".repeat(1000);
    let lines = format!("create /a {data}\ncreate /a/q {data}\ncreate -s /a/q/\ndelete /a/q/0000000000\n");
    zk.run_with("multi", lines.replace("q/", "q/n-")).ok();
    zk.ok(&format!("{BOB} create /a/secret s --acl auth::cdrwa"));
}

#[test]
fn a_tree_moves_with_its_lists_and_counters_and_at_once_if_it_fits() {
    on_each_server("mv", |zk| {
        create_tree(zk);
        let export = zk.ok(&format!("{BOB} export --acl --counters /a"));

        assert_eq!(zk.json(&format!("{BOB} mv /a /b")), [json!({ "path": "/b", "moved": 3, "atomic": true })]);
        assert_eq!(zk.json("stat /")[0]["stat"]["pzxid"], zk.json("stat /b/q")[0]["stat"]["czxid"]);
        assert_eq!(zk.json(&format!("{BOB} {SMALL} mv /b /c"))[0]["atomic"], false);

        assert_eq!((zk.ok("ls /"), zk.ok(&format!("{BOB} export --acl --counters /c"))), ("c\n".into(), export));
        assert_eq!(zk.ok("create -s /c/q/n-"), "/c/q/n-0000000001\n");
    });
}

#[test]
fn a_tree_that_cannot_move_whole_stays() {
    let (server, zk) = in_memory();
    create_tree(&zk);
    zk.ok("create -p /fixed/child");
    zk.ok("acl set /fixed world:anyone:cra");
    zk.ok("create /members");
    let mut holder = zk.start("create -e /members/me");
    holder.line();
    let before = server.dump("/");

    for (line, code, said) in [
        ("/a /b", 5, "/a/secret: permission missing"),
        ("/fixed /b", 5, "/fixed: permission missing"),
        ("/members /b", 4, "/members/me: the node is ephemeral"),
        ("/a/q /fixed", 4, "/fixed: node exists"),
        ("/a/q /none/b", 3, "the parent does not exist"),
        ("/none /b", 3, "/none"),
        ("/a /a/b", 2, "overlap"),
        ("/zookeeper/quota /b", 2, "own nodes"),
    ] {
        let outcome = zk.run(&format!("mv {line}"));
        assert!(!outcome.stderr.contains("target)"), "{outcome}");
        outcome.fails(code, &[said]);
    }

    assert_eq!(server.dump("/"), before);
}

/// A change of `/a/q`, which says whether it was made, and whether a node shows it.
type Change = (fn(&Client) -> bool, fn(&TestServer, &str) -> bool);

fn has_their_data(server: &TestServer, path: &str) -> bool {
    server.get(path).is_some_and(|(data, _)| data.unwrap() == "theirs")
}

/// Makes the change after each request in turn, until it comes too late.
fn change_during_moves((change, is_shown): Change, may_be_late: bool) {
    for options in ["", SMALL] {
        for at in (1..).step_by(sized(7, 1)) {
            let (server, zk) = in_memory();
            create_tree(&zk);
            let other = zk_blocking::connect(&server.connect_string()).unwrap();
            let mut requests = 0;
            let (sender, changes) = std::sync::mpsc::channel();
            let relay = relay(server.address(), move |op| {
                requests += 1;
                if requests == at {
                    sender.send(change(&other).then_some(op)).unwrap();
                }
                Reply::Pass
            });

            let outcome = Zk::on(relay.connect_string()).run(&format!("{BOB} {options} mv /a /b"));

            let Ok(Some(after)) = changes.try_recv() else {
                outcome.ok();
                break;
            };
            assert!([Some(0), Some(4)].contains(&outcome.code), "{outcome}");
            if outcome.stderr.contains("/a/q: another client has replaced the node") {
                assert!(may_be_late && after == OpCode::Exists && outcome.code == Some(4), "{after:?}: {outcome}");
            } else {
                assert!(is_shown(&server, if outcome.code == Some(0) { "/b/q" } else { "/a/q" }), "{at}: {outcome}");
            }
        }
    }
}

#[test]
fn a_change_of_data_during_a_move_is_never_lost() {
    change_during_moves((|other| other.set_data("/a/q", b"theirs").wait().is_ok(), has_their_data), false);
}

#[test]
fn a_node_that_is_replaced_during_a_move_is_kept_or_reported() {
    let replace =
        |other: &Client| other.delete("/a/q").wait().is_ok() && other.create("/a/q", b"theirs").wait().is_ok();
    change_during_moves((replace, has_their_data), true);
}

#[test]
fn a_list_that_changes_during_a_move_is_kept_or_reported() {
    let restrict =
        |other: &Client| other.set_acl("/a/q", &[Acl::anyone(Perms(Perms::ALL.0 ^ Perms::ADMIN.0))]).wait().is_ok();
    change_during_moves((restrict, |server, path| server.node(path).unwrap().acl != Acl::open()), true);
}

#[test]
fn a_number_that_is_taken_during_a_move_is_kept_or_reported() {
    let take = |other: &Client| other.create("/a/q/n", b"").wait().is_ok() && other.delete("/a/q/n").wait().is_ok();
    change_during_moves((take, |server, path| server.get(path).unwrap().1.cversion == 4), true);
}

fn create_wide_tree(zk: &Zk) {
    zk.ok("create /a");
    zk.run_with("multi", (10..40).map(|number| format!("create /a/{number} x\n")).collect::<Vec<_>>().concat()).ok();
}

#[test]
fn its_own_deletions_and_nodes_that_it_may_not_write_do_not_stop_a_move() {
    let move_twice = |zk: &Zk| {
        create_wide_tree(zk);
        zk.ok("create /a/fixed --acl world:anyone:r");

        assert_eq!(zk.json("mv /a /b")[0]["atomic"], true);
        assert_eq!(zk.json(&format!("{SMALL} mv /b /c"))[0]["moved"], 32);

        zk.run("get /b").fails(3, &[]);
    };
    on_each_server("mv-wide", move_twice);
    let keeper = TestServer::builder().version(Version::Keeper26).start().unwrap();
    move_twice(&Zk::on(keeper.connect_string()));
}

#[test]
fn an_interrupted_move_says_how_to_finish_it() {
    let (server, zk) = in_memory();
    create_wide_tree(&zk);
    let server = Arc::new(server);
    let export = zk.ok("export /a");
    let watched = server.clone();
    let relay = relay(server.address(), move |_| match watched.get("/a/39") {
        Some(_) => Reply::Pass,
        None => Reply::CutForGood,
    });
    let finish = ["cp -r --overwrite /a /b", "rm -r /a"];

    Zk::on(relay.connect_string()).run(&format!("{SMALL} --timeout 2s mv /a /b")).fails(6, &finish);

    assert_eq!(finish.map(|line| zk.ok(line)), ["", ""]);
    assert_eq!(zk.ok("export /b"), export);
}
