//! A clean-up must not delete the ephemeral node of a running program.

use crate::{
    prelude::*,
    reply_hook::{ReplyAction, proxy_with_reply_hook},
};

const REFUSAL: &[&str] = &["/jobs/leader: the node is ephemeral", "--yes", "nothing was changed"];

#[test]
fn deleting_an_ephemeral_node_of_another_session_needs_confirmation() {
    on_each_server("holders", |zk| {
        for (line, input) in [
            ("rm /jobs/old /jobs/leader", ""),
            ("rm -f -", "/jobs/old\n/jobs/leader"),
            ("rm -r /jobs", ""),
            ("rm -rf /missing /jobs/old /jobs/leader", ""),
            ("multi", "delete /jobs/old\ndelete /jobs/leader"),
            ("shell", "rm /jobs/leader"),
            ("shell", "delete /jobs/leader"),
            ("shell", "deleteall /jobs"),
        ] {
            zk.ok("set --create -p /jobs/old x");
            let _leader = zk.hold_ephemeral("/jobs/leader");

            zk.run_with_stdin(line, input).fails(exit::USAGE, REFUSAL);
            assert_eq!(zk.ok("ls /jobs"), "leader\nold\n");

            zk.run_with_stdin(&format!("--yes {line}"), input).ok();
            zk.run("get /jobs/leader").fails(exit::NO_NODE, &[]);
        }
    });
}

#[test]
fn a_dry_run_lists_the_nodes_and_predicts_the_refusal() {
    let (_server, zk) = in_memory();
    zk.ok("create /jobs");
    let _leader = zk.hold_ephemeral("/jobs/leader");

    for (line, listed) in [("rm -n /jobs/leader", "/jobs/leader\n"), ("rm -rn /jobs", "/jobs\n/jobs/leader\n")] {
        zk.run(line).exits_with(exit::USAGE, listed, REFUSAL);
        assert_eq!(zk.ok(&format!("{line} --yes")), listed);
    }
}

#[test]
fn the_shell_deletes_its_own_ephemeral_nodes() {
    let (server, zk) = in_memory();

    zk.run_with_stdin("shell", "create /a\ncreate -e /a/1\ncreate -e /a/2\nrm /a/1\ndeleteall /a").exits_with(
        0,
        "/a\n/a/1\n/a/2\n",
        &[],
    );

    assert!(server.get("/a").is_none());
}

#[test]
fn a_holder_that_arrives_after_the_check_stops_the_deletion() {
    let (server, zk) = in_memory();
    zk.ok("create -p /jobs/old");
    let holder = zk_blocking::connect(&server.connect_string()).unwrap();
    let server = Arc::new(server);
    let server_in_hook = server.clone();
    let mut reads = 0;
    let proxy = proxy_with_reply_hook(server.address(), move |op| {
        // The check has listed `/jobs`.
        reads += usize::from(op == OpCode::GetChildren2);
        if reads == 1 && server_in_hook.get("/jobs/leader").is_none() {
            holder.create("/jobs/leader", b"").ephemeral().wait().unwrap();
        }
        ReplyAction::Forward
    });

    Zk::on(proxy.connect_string()).run("rm -r /jobs").fails(exit::CONFLICT, &REFUSAL[..2]);

    assert!(server.get("/jobs/leader").is_some());
}

#[test]
#[cfg(unix)]
fn the_clean_up_in_the_help_spares_a_holder() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /jobs/old");
    let _leader = zk.hold_ephemeral("/jobs/leader");
    let help = zk.ok("help find");
    let line = help.lines().find(|line| line.contains("| zk rm")).unwrap();

    zk.run_in_bash(&format!("sleep 0.01; {}", line.replace("3d", "1ms"))).ok();

    assert_eq!(zk.ok("ls /jobs"), "leader\n");
}
