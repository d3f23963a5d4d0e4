//! A mistyped chroot names another tree, which has its own locks, and in which nothing changes.

use crate::prelude::*;

#[test]
fn no_command_takes_a_missing_chroot_for_an_empty_tree() {
    let (server, zk) = in_memory();
    zk.ok("create -p /app/from");
    let before = server.dump("/");

    for tail in ["?password=hunter2", " # production", ",other-host", ":2181"] {
        let mistyped = Zk::on(format!("{}/app{tail}", zk.servers()));
        for (line, code) in [
            ("lock /l -- echo ran", exit::ZK_FAILED),
            ("lock --show /l", exit::ZK_FAILED),
            ("elect /e -- echo ran", exit::ZK_FAILED),
            ("create -e -p /members/me", exit::NO_NODE),
            ("get /from", exit::NO_NODE),
            ("ls /", exit::NO_NODE),
            ("rm -f /from", exit::NO_NODE),
            ("watch /w", exit::NO_NODE),
            ("wait --gone /busy", exit::NO_NODE),
        ] {
            let outcome = mistyped.run(line);

            assert!(!outcome.stderr.contains("hunter2"), "{outcome}");
            outcome.fails(code, &["the chroot \"/app", "does not exist"]);
        }
        let mirror = zk.run_words(&["mirror", "/app/from", "/to", "--other", mistyped.servers()]);
        mirror.fails(exit::NO_NODE, &["does not exist", "target)"]);
    }
    assert_eq!(server.dump("/"), before);
}

#[test]
fn a_command_can_wait_for_the_chroot_itself() {
    let (server, zk) = in_memory();
    let below = Zk::on(format!("{}/app", zk.servers()));
    below.ok("wait --gone /");
    let waiting = below.start("wait /ready");
    wait_until("the watch is set", || !server.watches().is_empty());

    zk.ok("create -p /app/ready");

    assert!(waiting.wait_for_exit().status.success());
}

#[test]
fn an_existing_chroot_may_have_any_name() {
    let (_server, zk) = in_memory();
    for chroot in ["/a.b-c_d", "/größe", "/配置", "/v1@eu", "/a=b+c:d", "/a;b"] {
        zk.ok(&format!("create {chroot}"));
        // Blanks around the server list are not part of it.
        for (number, end) in ["", " ", "\r"].into_iter().enumerate() {
            Zk::on(format!("{}{chroot}{end}", zk.servers())).ok(&format!("create -p /{number}/a"));
        }
    }
}
