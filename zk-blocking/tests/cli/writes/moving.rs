//! `mv`.

use serde_json::json;
use zk_blocking::Wait;

use super::{
    BOB,
    relay::{Relay, Reply},
};
use crate::support::{Zk, in_memory, on_each_server};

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
        let export = zk.ok(&format!("{BOB} export --acl /a"));

        assert_eq!(zk.json(&format!("{BOB} mv /a /b")), [json!({ "path": "/b", "moved": 3, "atomic": true })]);
        assert_eq!(zk.json("stat /")[0]["stat"]["pzxid"], zk.json("stat /b/q")[0]["stat"]["czxid"]);
        assert_eq!(zk.json(&format!("{BOB} {SMALL} mv /b /c"))[0]["atomic"], false);

        assert_eq!((zk.ok("ls /"), zk.ok(&format!("{BOB} export --acl /c"))), ("c\n".into(), export));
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
        zk.run(&format!("mv {line}")).fails(code, &[said]);
    }

    assert_eq!(server.dump("/"), before);
}

#[test]
fn a_change_during_a_move_is_never_lost() {
    for options in ["", SMALL] {
        // Each run makes the change after one more request, until it comes too late.
        for at in 1.. {
            let (server, zk) = in_memory();
            create_tree(&zk);
            let (other, mut requests) = (zk_blocking::connect(&server.connect_string()).unwrap(), 0);
            let (sender, changes) = std::sync::mpsc::channel();
            let relay = Relay::start(server.address(), move |_| {
                requests += 1;
                if requests == at {
                    sender.send(other.set_data("/a/q", b"theirs").wait().is_ok()).unwrap();
                }
                Reply::Pass
            });

            let outcome = Zk::on(relay.address.to_string()).run(&format!("{BOB} {options} mv /a /b"));

            if changes.try_recv() != Ok(true) {
                outcome.ok();
                break;
            }
            let path = if outcome.code == Some(0) { "/b/q" } else { "/a/q" };
            assert!([Some(0), Some(4)].contains(&outcome.code), "{outcome}");
            assert_eq!(server.get(path).unwrap().0.unwrap(), "theirs");
        }
    }
}
