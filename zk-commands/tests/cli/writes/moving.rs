//! `zk mv`, also while another client changes the tree, or the connection is lost.
//!
//! `mv /a /b` copies the tree and deletes the source, in one transaction if that fits into a
//! request. Just before it deletes a node, it checks with `exists` that the node has not changed.
//!
//! Suppose that another client changes `/a/q` after that check. If it sets the data, the delete
//! fails with `BadVersion`. But if it sets the ACL, the delete succeeds. The new ACL is lost, and
//! `mv` must report the loss. The same can happen if the node is recreated, or if its counter for
//! sequential children advances.

use zk_blocking::acl::Perms;

use super::{AUTH_AS_BOB, ReplyAction, proxy_with_reply_hook};
use crate::prelude::*;

/// With this limit, the tree of [`create_tree`] does not fit into a request.
const SMALL_REQUESTS: &str = "--max-size 2k";

/// Creates `/a` with two children: `q`, which has had one sequential child, and bob's `secret`.
fn create_tree(zk: &Zk) {
    let data = "x".repeat(1000);
    let lines = format!("create /a {data}\ncreate /a/q {data}\ncreate -s /a/q/n-\ndelete /a/q/n-0000000000\n");
    zk.run_with_stdin("multi", lines).ok();
    zk.ok(&format!("{AUTH_AS_BOB} create /a/secret s --acl auth::cdrwa"));
}

#[test]
fn mv_keeps_acls_and_counters_and_is_atomic_if_it_fits_one_request() {
    on_each_server("mv", |zk| {
        create_tree(zk);
        let export = zk.ok(&format!("{AUTH_AS_BOB} export --acl --counters /a"));

        assert_eq!(zk.json(&format!("{AUTH_AS_BOB} mv /a /b")), [json!({ "path": "/b", "moved": 3, "atomic": true })]);
        // The same transaction has deleted `/a` and created `/b/q`.
        assert_eq!(zk.json("stat /")[0]["stat"]["pzxid"], zk.json("stat /b/q")[0]["stat"]["czxid"]);
        assert_eq!(zk.json(&format!("{AUTH_AS_BOB} {SMALL_REQUESTS} mv /b /c"))[0]["atomic"], false);

        // `on_each_server` uses a chroot, so `/zookeeper` is not listed.
        assert_eq!(zk.ok("ls /"), "c\n");
        assert_eq!(zk.ok(&format!("{AUTH_AS_BOB} export --acl --counters /c")), export);
        assert_eq!(zk.ok("create --sequential /c/q/n-"), "/c/q/n-0000000001\n");
    });
}

#[test]
fn mv_changes_nothing_unless_it_can_move_the_whole_tree() {
    struct Case {
        line: &'static str,
        code: i32,
        message: &'static str,
    }
    let (server, zk) = in_memory();
    create_tree(&zk);
    zk.ok("create -p /fixed/child");
    zk.ok("acl set /fixed world:anyone:cra");
    zk.ok("create /members");
    let _owner = zk.hold_ephemeral("/members/me");
    let before = server.dump("/");

    for Case { line, code, message } in [
        // Only bob may read `/a/secret`.
        Case { line: "/a /b", code: exit::NO_AUTH, message: "/a/secret: permission missing" },
        // The ACL of `/fixed` lacks `d`, so its child cannot be deleted.
        Case { line: "/fixed /b", code: exit::NO_AUTH, message: "/fixed: permission missing" },
        Case { line: "/members /b", code: exit::CONFLICT, message: "/members/me: the node is ephemeral" },
        Case { line: "/a/q /fixed", code: exit::CONFLICT, message: "/fixed: node exists" },
        Case { line: "/a/q /none/b", code: exit::NO_NODE, message: "the parent does not exist" },
        Case { line: "/none /b", code: exit::NO_NODE, message: "/none" },
        Case { line: "/a /a/b", code: exit::USAGE, message: "overlap" },
        Case { line: "/zookeeper/quota /b", code: exit::USAGE, message: "own nodes" },
    ] {
        let outcome = zk.run(&format!("mv {line}"));
        // Errors of `cp` and `mirror` end with a suffix such as `(server HOST, target)`. `mv` uses
        // only one session, so its errors must not have that suffix.
        assert!(!outcome.stderr.contains("target)"), "{outcome}");
        outcome.fails(code, &[message]);
    }

    assert_eq!(server.dump("/"), before);
}

/// Another client's change of `/a/q`.
struct ConcurrentChange {
    /// Makes the change, and returns whether it has succeeded.
    apply: fn(&Client) -> bool,
    /// Returns whether the node at a path has the change.
    has_change: fn(&TestServer, &str) -> bool,
    /// Whether `mv` may lose the change, provided that it reports the loss. This holds for changes
    /// that keep the data version, because a conditional delete cannot detect them.
    may_be_lost: bool,
}

fn has_their_data(server: &TestServer, path: &str) -> bool {
    server.get(path).is_some_and(|(data, _)| data.unwrap() == "theirs")
}

struct MoveResult {
    outcome: Outcome,
    /// The operation of the request after which the change was made.
    /// `None` if no change was made, because `mv` sent fewer requests or `/a/q` was already gone.
    op_before_change: Option<OpCode>,
}

/// Runs `mv /a /b`, and calls `apply` while a proxy holds back the reply to the given request.
fn move_with_change(
    server: &TestServer,
    options: &str,
    change_after_request: usize,
    apply: fn(&Client) -> bool,
) -> MoveResult {
    let other = zk_blocking::connect(&server.connect_string()).unwrap();
    let mut requests = 0;
    let (sender, changes) = std::sync::mpsc::channel();
    let proxy = proxy_with_reply_hook(server.address(), move |op| {
        requests += 1;
        if requests == change_after_request && apply(&other) {
            sender.send(op).unwrap();
        }
        ReplyAction::Forward
    });

    let outcome = Zk::on(proxy.connect_string()).run(&format!("{AUTH_AS_BOB} {options} mv /a /b"));
    MoveResult { outcome, op_before_change: changes.try_recv().ok() }
}

/// Runs `mv /a /b` repeatedly, and applies the change after a later request each time. Checks that
/// the change is kept or reported. Stops when the change comes too late to find `/a/q`.
fn assert_change_is_kept_or_reported(ConcurrentChange { apply, has_change, may_be_lost }: ConcurrentChange) {
    for options in ["", SMALL_REQUESTS] {
        // Try every seventh request in a quick run, and each one in CI.
        for change_after_request in (1..).step_by(sized(7, 1)) {
            let (server, zk) = in_memory();
            create_tree(&zk);

            let MoveResult { outcome, op_before_change } =
                move_with_change(&server, options, change_after_request, apply);

            let Some(op_before_change) = op_before_change else {
                outcome.ok();
                break;
            };
            // This is the start of the message for every kind of lost change.
            let is_loss_reported = outcome.stderr.contains("/a/q: another client has replaced the node");
            if is_loss_reported {
                // Only a change after the final `exists` check can be lost.
                assert!(may_be_lost, "{outcome}");
                assert_eq!(op_before_change, OpCode::Exists, "a change at any other time must be kept: {outcome}");
                assert_eq!(outcome.code, Some(exit::CONFLICT), "{outcome}");
                continue;
            }
            // Either the copy includes the change, or `mv` noticed it in time and kept the source.
            let final_path = match outcome.code {
                Some(0) => "/b/q",
                Some(exit::CONFLICT) => "/a/q",
                _ => panic!("unexpected exit code: {outcome}"),
            };
            assert!(
                has_change(&server, final_path),
                "the change after request {change_after_request} was silently lost: {outcome}"
            );
        }
    }
}

#[test]
fn a_change_of_data_during_a_move_is_never_lost() {
    assert_change_is_kept_or_reported(ConcurrentChange {
        apply: |other| other.set_data("/a/q", b"theirs").wait().is_ok(),
        has_change: has_their_data,
        may_be_lost: false,
    });
}

#[test]
fn a_node_that_is_replaced_during_a_move_is_kept_or_reported() {
    let replace =
        |other: &Client| other.delete("/a/q").wait().is_ok() && other.create("/a/q", b"theirs").wait().is_ok();
    assert_change_is_kept_or_reported(ConcurrentChange {
        apply: replace,
        has_change: has_their_data,
        may_be_lost: true,
    });
}

#[test]
fn an_acl_change_during_a_move_is_kept_or_reported() {
    let restrict =
        |other: &Client| other.set_acl("/a/q", &[Acl::anyone(Perms(Perms::ALL.0 ^ Perms::ADMIN.0))]).wait().is_ok();
    assert_change_is_kept_or_reported(ConcurrentChange {
        apply: restrict,
        has_change: |server, path| server.node(path).unwrap().acl != Acl::open(),
        may_be_lost: true,
    });
}

#[test]
fn a_counter_advance_during_a_move_is_kept_or_reported() {
    // Every create advances the parent's counter, even if the child is not sequential.
    let advance = |other: &Client| other.create("/a/q/n", b"").wait().is_ok() && other.delete("/a/q/n").wait().is_ok();
    assert_change_is_kept_or_reported(ConcurrentChange {
        apply: advance,
        // Two creates and two deletes: one pair by `create_tree`, and one by `advance`.
        has_change: |server, path| server.node(path).unwrap().stat.cversion == 4,
        may_be_lost: true,
    });
}

/// Creates `/a` with the 30 children `10` to `39`.
fn create_wide_tree(zk: &Zk) {
    zk.ok("create /a");
    zk.run_with_stdin("multi", (10..40).map(|number| format!("create /a/{number} x\n")).collect::<Vec<_>>().concat())
        .ok();
}

#[test]
fn mv_handles_wide_trees_and_read_only_nodes() {
    let move_twice = |zk: &Zk| {
        create_wide_tree(zk);
        // A read-only leaf can be moved, because only the parent's ACL governs a delete.
        zk.ok("create /a/fixed --acl world:anyone:r");

        assert_eq!(zk.json("mv /a /b")[0]["atomic"], true);
        // The root, its 30 numbered children, and `fixed`.
        assert_eq!(zk.json(&format!("{SMALL_REQUESTS} mv /b /c"))[0]["moved"], 32);

        zk.run("get /b").fails(exit::NO_NODE, &[]);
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
    let server_in_hook = server.clone();
    // `mv` deletes the source in batches, last child first. Cutting the connection once `/a/39` is
    // gone leaves the source partly deleted.
    let proxy = proxy_with_reply_hook(server.address(), move |_| match server_in_hook.get("/a/39") {
        Some(_) => ReplyAction::Forward,
        None => ReplyAction::DisconnectPermanently,
    });
    let finish = ["cp -r --overwrite /a /b", "rm -r /a"];

    Zk::on(proxy.connect_string())
        .run(&format!("{SMALL_REQUESTS} --timeout {OUTAGE_TIMEOUT} mv /a /b"))
        .fails(exit::CONNECTION, &finish);

    assert_eq!(finish.map(|line| zk.ok(line)), ["", ""]);
    assert_eq!(zk.ok("export /b"), export);
}
