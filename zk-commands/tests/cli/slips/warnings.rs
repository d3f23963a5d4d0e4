//! The slips after which a command succeeds as usual, and prints one line on standard error.

use crate::prelude::*;

const OPS: &str = "--auth digest:ops:secret";

/// Asserts success, all of standard output, and a single warning that contains `message`.
#[track_caller]
fn assert_warns(outcome: Outcome, printed: &str, message: &str) {
    assert!(outcome.stderr.starts_with("zk: warning: ") && outcome.stderr.lines().count() == 1, "{outcome}");
    outcome.exits_with(0, printed, &[message]);
}

#[cfg(unix)]
#[test]
fn in_joined_outputs_a_warning_follows_the_result_on_a_line_of_its_own() {
    let (_server, zk) = in_memory();
    zk.ok("create /value data");

    let joined = zk.run_in_bash("printf 'get /value\nlock --show /none\nget /value\n' | zk shell 2>&1").ok();

    let joined = without_slow_connect_notes(&joined);
    let lines = Vec::from_iter(joined.lines());
    std::assert_matches!(lines[..], ["data", warning, "data"] if warning.starts_with("zk: warning: "), "{joined}");
}

#[cfg(unix)]
#[test]
fn in_joined_outputs_an_error_follows_an_earlier_result_on_a_line_of_its_own() {
    let (_server, zk) = in_memory();
    zk.ok("create /value data");
    for line in ["get /none", "bogus", "cd /none"] {
        let script = format!("printf 'get /value\n{line}\n' | zk shell 2>&1 || true");

        let joined = without_slow_connect_notes(&zk.run_in_bash(&script).ok());

        std::assert_matches!(Vec::from_iter(joined.lines())[..], ["data", error] if error.starts_with("zk: "), "{joined}");
    }
    // With separate outputs, the data stays exact.
    assert_eq!(zk.run_with_stdin("shell", "get /value\nget /none\n").stdout, b"data");
}

#[test]
fn lock_show_warns_if_no_output_may_not_mean_a_free_lock() {
    on_each_server("show-others", |zk| {
        zk.ok("create -p --sequential /writer/_c_00000000-0000-4000-8000-000000000000-__WRIT__");
        zk.ok("create -p --sequential /semaphore/leases/_c_00000000-0000-4000-8000-000000000000-lease-");
        zk.ok("create /free");

        for path in ["/writer", "/semaphore"] {
            assert_warns(zk.run(&format!("lock --show {path}")), "", "a read-write lock or a semaphore");
        }
        assert_warns(zk.run("--json lock --show /missing"), "", "/missing: no such node");
        assert_eq!(zk.ok("lock --show /free"), "");
    });
}

#[test]
fn no_error_shows_the_options_of_a_server_list() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /old;password=hunter2/a");
    zk.ok("acl set /zookeeper/quota world:anyone:ra");
    zk.ok("acl set / world:anyone:ra");
    let assert_hidden = |outcome: Outcome| {
        assert!(outcome.code != Some(0) && !outcome.to_string().contains("hunter2"), "{outcome}");
    };
    for tail in ["/old;password=hunter2", "/new?password=hunter2/hunter2", ";password=hunter2"] {
        let servers = format!("{}{tail}", zk.servers());
        let mirror = format!("mirror / /a --other {servers}");
        for line in ["get /b", "create /a", "create -p /a", "quota /a --nodes 5", &mirror] {
            assert_hidden(Zk::on(&servers).run(line));
            assert_hidden(Zk::on(&servers).run(&format!("--json {line}")));
        }
        assert_hidden(zk.run(&format!("{servers} ls /")));
    }
}

#[test]
fn a_dry_run_omits_the_options_in_a_parent_of_the_chroot() {
    let (_server, zk) = in_memory();
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/slips");
    let other = Zk::on(format!("{}/app;password=hunter2;store=/etc/trust.jks", zk.servers()));

    let printed = other.run_words(&["upload", "-n", "-p", folder, "/"]).to_string();

    assert!(printed.contains("+ /app;…") && !printed.contains("hunter2"), "{printed}");
}

#[test]
fn a_denial_advises_auth_only_without_credentials() {
    let (_server, zk) = in_memory();
    zk.ok("create /t");
    zk.ok(&format!("{OPS} create /t/private --acl auth::cdrwa"));

    for line in ["get /t/private", "set /t/private x", "ls -R /t", "cp /t/private /copy"] {
        let wrong = zk.run(&format!("--auth digest:ops:wrong {line}"));

        assert_eq!(wrong.code, Some(exit::NO_AUTH), "{wrong}");
        assert!(
            wrong.stderr.contains("check the user and the password") && !wrong.stderr.contains("--auth"),
            "{wrong}"
        );
        assert!(zk.run(line).stderr.contains("--auth adds credentials"), "{line}");
    }
}

#[test]
fn mirror_warns_of_data_versions_that_the_copies_lack() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /from/id");
    let warns = |options: &str| {
        let outcome = zk.run(&format!("mirror {options} /from /to"));
        assert_eq!(outcome.code, Some(0), "{outcome}");
        outcome.stderr.contains("/from/id: a mirror does not copy the data version")
    };
    assert!(!warns(""));

    // The data stays equal, as in the node from whose version Kafka derives broker ids.
    zk.run_words(&["set", "/from/id", ""]).ok();
    assert!(warns(""));
    assert_eq!(zk.ok("mirror --dry-run /from /to"), "");
    zk.run_words(&["set", "/to/id", ""]).ok();
    assert!(!warns(""));
    // One write of the mirror follows one write of the source.
    zk.ok("set /from/id new");
    assert!(!warns(""));

    zk.ok("rm -r /to");
    assert!(warns("--dry-run"));
    assert!(warns(""));

    let mut following = zk.start("mirror /from /to --follow");
    assert!(following.stderr_line().contains("following"));
    assert!(following.stderr_line().contains("data version"));
}

#[test]
fn a_line_warns_of_an_option_that_the_session_of_the_shell_lacks() {
    let (_server, zk) = in_memory();
    for (option, name) in [("--max-size 4M", "--max-size"), ("--read-only", "--read-only")] {
        let line = format!("set / x {option}");

        assert_warns(zk.run_with_stdin("shell", format!("{line}\n{line}")), "", &format!("{name} on a line"));

        zk.run_with_stdin(&format!("{option} shell"), &*line).ok();
        // With its own credentials, the line gets its own session.
        zk.run_with_stdin("shell", format!("{line} {OPS}")).ok();
    }
    zk.run_with_stdin("shell", "get / --max-size 10k").ok();
}
