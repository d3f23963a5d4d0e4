//! `watch` with a node that is unreadable only between two of its checks, which are 8 s apart.

use crate::prelude::*;

const DENY: &str = "acl set --yes NODE auth::cdrwa";
const ALLOW: &str = "acl set --yes NODE world:anyone:cdrwa";

#[test]
fn a_short_denial_causes_a_resync_if_it_may_have_hidden_a_change() {
    let (_server, zk) = in_memory();
    let owner = |lines: &str| {
        let outcome = zk.run_with_stdin("--auth digest:bob:pw shell", lines);
        assert_eq!(outcome.code, Some(0), "{outcome}");
    };
    let start = |(index, (option, lines)): (usize, &(&str, &[&str]))| {
        let node = format!("/{index}");
        zk.ok(&format!("create {node}"));
        let mut watch = zk.start(&format!("watch {option} {node}"));
        watch.wait_for_stderr("watching");
        owner(&lines.join("\n").replace("NODE", &node));
        (node, watch)
    };
    let harmless: [(&str, &[&str]); 2] = [("", &[DENY, ALLOW]), ("-R", &["acl set NODE world:anyone:rwa"])];
    let hiding: [(&str, &[&str]); 4] = [
        ("", &[DENY, "set NODE x", ALLOW]),
        ("", &[DENY, "create NODE/child --acl auth::cdrwa", ALLOW]),
        ("", &[DENY, "rm NODE"]),
        ("-R", &[DENY, "set NODE x", ALLOW]),
    ];

    let mut watches = Vec::from_iter(harmless.iter().chain(&hiding).enumerate().map(start));

    for (node, watch) in &mut watches[harmless.len()..] {
        assert_eq!(watch.stdout_line(), format!("Resync {node}"));
    }
    // These have started earlier, so they have had their check.
    for (node, watch) in &mut watches[..harmless.len()] {
        zk.ok(&format!("set {node} y"));
        assert_eq!(watch.stdout_line(), format!("NodeDataChanged {node}"));
    }
}

#[test]
fn reported_creations_and_deletions_cause_no_resync() {
    let (_server, zk) = in_memory();
    zk.ok("create /a");
    let mut watches = ["watch /a", "watch --data /a"].map(|line| zk.start(line));
    watches.iter_mut().for_each(|watch| watch.wait_for_stderr("watching"));

    zk.run_with_stdin("multi", "delete /a\ncreate /a x").ok();
    thread::sleep(Duration::from_secs(9));
    zk.ok("rm /a");

    for watch in &mut watches {
        let events = std::iter::repeat_with(|| watch.stdout_line()).filter(|line| line != "x");
        assert_eq!(Vec::from_iter(events.take(3)), ["NodeDeleted /a", "NodeCreated /a", "NodeDeleted /a"]);
    }
}
