//! The slips after which a command succeeds as usual, and prints one line on standard error.

use crate::prelude::*;

const OPS: &str = "--auth digest:ops:secret";

/// Asserts success, all of standard output, and a single warning that contains `message`.
#[track_caller]
fn assert_warns(outcome: Outcome, printed: &str, message: &str) {
    assert!(outcome.stderr.starts_with("zk: warning: ") && outcome.stderr.lines().count() == 1, "{outcome}");
    outcome.exits_with(0, printed, &[message]);
}

/// Asserts the exit code, and that there is no warning.
#[track_caller]
fn assert_fails_without_warning(outcome: Outcome, code: i32) {
    assert!(outcome.code == Some(code) && !outcome.stderr.contains("warning"), "{outcome}");
}

fn run_with_default_acl(zk: &Zk, line: &str) -> Outcome {
    let mut command = zk.command(&line.split(' ').collect::<Vec<_>>());
    Outcome::of(command.env("ZK_DEFAULT_ACL", "auth::cdrwa").output().unwrap())
}

#[test]
fn an_open_node_below_a_private_one_gets_a_warning() {
    on_each_server("open-child", |zk| {
        zk.ok(&format!("{OPS} create /private --acl auth::cdrwa"));
        zk.ok(&format!("{OPS} create /public --acl auth::cdrwa,world:anyone:r"));
        zk.ok("create /inbox --acl world:anyone:c");

        for (line, printed) in [
            ("create -s /private/ x", "/private/0000000000\n"),
            ("create /private/a x", "/private/a\n"),
            ("create -p /private/b/c/d x", "/private/b/c/d\n"),
            ("set --create /private/e x", ""),
            ("set --create -p /private/f/g x", ""),
        ] {
            assert_warns(
                zk.run(&format!("{OPS} {line}")),
                printed,
                "open to all clients, although /private is private",
            );
        }
        // The ACL of this parent is unreadable.
        assert_warns(zk.run("create /inbox/a"), "/inbox/a\n", "/inbox is private");

        for line in [
            "create /public/a x",
            "create /private/given x --acl world:anyone:cdrwa",
            "set --create /private/set x --acl auth::cdrwa",
            "set --create /private/a y",
            "create /private/a/below-an-open-node",
        ] {
            zk.ok(&format!("{OPS} {line}"));
        }
        run_with_default_acl(zk, &format!("{OPS} create /private/configured x")).ok();
        assert_fails_without_warning(zk.run(&format!("{OPS} create /private/a")), exit::CONFLICT);
    });
}

#[cfg(unix)]
#[test]
fn in_joined_outputs_a_warning_follows_the_result_on_a_line_of_its_own() {
    let (_server, zk) = in_memory();
    zk.ok(&format!("{OPS} create /private --acl auth::cdrwa"));
    zk.ok("create /value data");
    let assert_lines = |script: &str, results: &[&str]| {
        let joined = without_slow_connect_notes(&zk.run_in_bash(&format!("{script} 2>&1")).ok());
        let (warnings, others): (Vec<_>, Vec<_>) = joined.lines().partition(|line| line.starts_with("zk: warning: "));
        assert!(warnings.len() == 1 && others == results && joined.starts_with(results[0]), "{joined}");
    };

    assert_lines(&format!("zk {OPS} create /private/a"), &["/private/a"]);
    for slip in ["set --create /private/b x", "rm -f /*", "lock --show /none"] {
        assert_lines(&format!("printf 'get /value\\n{slip}\\nget /value\\n' | zk {OPS} shell"), &["data", "data"]);
    }
}

#[test]
fn an_imported_empty_acl_gets_a_warning() {
    let (_server, zk) = in_memory();
    let file = temp_file("empty-acl.json", br#"[{"path":"/","acl":[]},{"path":"/key","data":"x","acl":[]}]"#);
    let message = "/a: \"acl\":[] makes the node open to all clients";

    assert_warns(zk.run(&format!("import -n /a {file}")), "+ /a\n+ /a/key\n", message);
    assert_warns(run_with_default_acl(&zk, &format!("{OPS} import /a {file}")), "", message);

    assert_eq!(zk.ok("get /a/key"), "x");
    zk.ok(&format!("import --no-acl /b {file}"));
    assert_fails_without_warning(zk.run(&format!("import /a {file}")), exit::CONFLICT);
    // The root is not written without `--overwrite`, so the warning names the next node.
    zk.run(&format!("import / {file}")).warns(&["warning: /key: "]);
}

#[test]
#[cfg(unix)]
fn create_warns_of_an_ignored_file_on_standard_input_and_does_not_read_it() {
    let (_server, zk) = in_memory();
    let file = temp_file("ignored-input", b"/x\n/y\n");
    let empty = temp_file("empty-input", b"");

    let outcome = zk.run_in_bash(&format!("{{ zk create /a; cat; }} <'{file}'"));

    assert_warns(outcome, "/a\n/x\n/y\n", "the file on standard input was not read");
    assert_eq!(zk.ok("get /a"), "");
    assert_eq!(zk.run_in_bash(&format!("while read path; do zk create $path; done <'{file}'")).ok(), "/x\n/y\n");
    zk.run_in_bash(&format!("zk create /b data <'{file}'")).ok();
    zk.run_in_bash(&format!("zk create /c - <'{file}'")).ok();
    zk.run_in_bash(&format!("zk create /d <'{empty}'")).ok();
    zk.run_in_bash(&format!("zk shell <'{}'", temp_file("creating-script", b"create /e\n"))).ok();
    zk.run_with_stdin("create /f", "a pipe").ok();
    assert_fails_without_warning(zk.run_in_bash(&format!("zk create /a <'{file}'")), exit::CONFLICT);
}

#[test]
fn create_warns_of_a_pipe_without_bytes() {
    let (_server, zk) = in_memory();

    assert_warns(zk.run_with_stdin("create /a -", ""), "/a\n", "standard input was empty");
    assert_warns(zk.run_with_stdin("create /b -f -", ""), "/b\n", "standard input was empty");

    zk.run_words(&["create", "/c", ""]).ok();
    zk.ok(&format!("create /d -f {}", temp_file("empty-data", b"")));
    assert_fails_without_warning(zk.run_with_stdin("create /a -", ""), exit::CONFLICT);
}

#[test]
fn cp_warns_of_children_that_a_new_copy_lacks() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /app/db");

    assert_warns(zk.run("cp /app /a"), "", "/app: its children were not copied");
    assert_warns(zk.run("cp --overwrite /app /b"), "", "/app: its children were not copied");

    for line in ["cp /app/db /c", "cp -r /app /d", "cp --overwrite /app /a"] {
        zk.ok(line);
    }
    assert_fails_without_warning(zk.run("cp /app /a"), exit::CONFLICT);
}

#[test]
fn rm_force_warns_of_a_missing_name_with_a_star_or_a_final_blank() {
    let (server, zk) = in_memory();
    zk.ok("create -p /app/db");

    for options in ["-f", "-rf", "-fn", "-rfn"] {
        assert_warns(zk.run(&format!("rm {options} /app/* /*/db")), "", "* is not a wildcard");
        assert_warns(zk.run_with_stdin(&format!("rm {options} -"), "/app/db \n"), "", "final blank");
        zk.ok(&format!("rm {options} /app/gone"));
    }

    assert!(server.get("/app/db").is_some());
    zk.ok("create /app/*");
    zk.ok("rm -f /app/*");
    assert_fails_without_warning(zk.run("rm /app/*"), exit::NO_NODE);
    assert_fails_without_warning(zk.run("rm -f /app/* /app"), exit::CONFLICT);
}

#[test]
fn lock_show_warns_if_no_output_may_not_mean_a_free_lock() {
    on_each_server("show-others", |zk| {
        zk.ok("create -p -s /writer/_c_00000000-0000-4000-8000-000000000000-__WRIT__");
        zk.ok("create -p -s /semaphore/leases/_c_00000000-0000-4000-8000-000000000000-lease-");
        zk.ok("create /free");

        for path in ["/writer", "/semaphore"] {
            assert_warns(zk.run(&format!("lock --show {path}")), "", "a read-write lock or a semaphore");
        }
        assert_warns(zk.run("--json lock --show /missing"), "", "/missing: no such node");
        assert_eq!(zk.ok("lock --show /free"), "");
    });
}

#[test]
fn a_chroot_with_options_gets_one_warning_that_omits_them() {
    let (_server, zk) = in_memory();
    for (chroot, shown) in
        [("/app?password=hunter2", "/app?…"), ("/app#hunter2", "/app#…"), ("/app;password=hunter2", "/app;…")]
    {
        zk.ok(&format!("create {chroot}"));
        let servers = format!("{}{chroot}", zk.servers());
        let other = Zk::on(&servers);
        let message = format!("the chroot {shown} is another tree than /app,");

        assert_warns(other.run("ls /"), "", &message);
        assert_warns(other.run_with_stdin("shell", "ls /\nls /\n"), "", &message);
        assert_warns(zk.run(&format!("diff {chroot} / --other {servers}")), "", &message);

        assert!(!other.run("ls /").stderr.contains("hunter2"));
        assert_fails_without_warning(other.run("get /missing"), exit::NO_NODE);
    }
}

#[test]
fn a_chroot_with_a_stray_character_gets_one_warning_and_is_still_used() {
    let (_server, zk) = in_memory();
    for stray in [',', '，', ' ', '\u{a0}', '"', '\'', '”', '\u{200b}', '\u{200e}', '\u{feff}'] {
        let chroot = format!("/app{stray}hunter2");
        assert_eq!(zk.run_words(&["create", "-p", &format!("{chroot}/child")]).code, Some(0));

        let outcome = Zk::on(format!("{}{chroot}", zk.servers())).run("ls /");

        assert!(!outcome.stderr.contains("hunter2"), "{outcome}");
        assert_warns(outcome, "child\n", "is another tree than /app,");
    }
}

#[test]
fn an_ordinary_chroot_gets_no_warning() {
    let (_server, zk) = in_memory();
    for chroot in ["/a.b-c_d", "/größe", "/配置", "/v1@eu", "/a=b+c:d"] {
        zk.ok(&format!("create {chroot}"));
        // Blanks around the server list are not part of it.
        for end in ["", " ", "\r"] {
            let outcome = Zk::on(format!("{}{chroot}{end}", zk.servers())).run("ls /");
            assert!(outcome.code == Some(0) && outcome.stderr.is_empty(), "{outcome}");
        }
    }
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

    let printed = other.run_words(&["upload", "-n", "-p", folder, "/files"]).to_string();

    assert!(printed.contains("+ /app;…") && !printed.contains("hunter2"), "{printed}");
}

#[test]
#[cfg(unix)]
fn a_command_that_keeps_running_warns_of_its_chroot_when_it_begins() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /app?a=1/from");
    let other = Zk::on(format!("{}/app?a=1", zk.servers()));

    for line in ["lock /l -- cat", "elect /e -- cat", "watch /w", "create -e /me", "mirror --follow /from /to"] {
        other.start(line).wait_for_stderr("the chroot /app?…");
    }
}

#[test]
fn a_denial_advises_auth_only_without_credentials() {
    let (_server, zk) = in_memory();
    zk.ok(&format!("{OPS} create -p /t/private --acl auth::cdrwa"));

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
fn quota_warns_of_open_limits_below_a_protected_root() {
    let (_server, zk) = in_memory();
    zk.ok("create /a");
    zk.ok("create /b");
    zk.ok("quota /a --nodes 5");
    let as_bob = |line: &str| zk.run(&format!("--auth digest:bob:pw {line}"));
    as_bob("acl set /zookeeper/quota auth::cdrwa,world:anyone:r").ok();

    as_bob("quota /a --nodes 6").warns(&["all clients may change", "zk acl set -R /zookeeper/quota/a"]);
    as_bob("quota /b --nodes 6").warns(&["all clients may change", "zk acl set -R /zookeeper/quota/b"]);
    // An open folder still lets all clients replace the node with the limits.
    as_bob("acl set /zookeeper/quota/b/zookeeper_limits auth::cdrwa,world:anyone:r").ok();
    as_bob("quota /b --nodes 7").warns(&["all clients may change"]);

    as_bob("acl set -R /zookeeper/quota/a auth::cdrwa,world:anyone:r").ok();
    as_bob("quota /a --nodes 7").ok();
    zk.run("quota /a --nodes 8").fails(exit::NO_AUTH, &[]);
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
