//! `zk multi`, which reads one operation a line, and applies all in one transaction.

use crate::prelude::*;

// On Windows, the words of a line must be text.
#[cfg(unix)]
#[test]
fn all_operations_are_applied_in_one_transaction() {
    on_each_server("multi", |zk| {
        zk.ok("create /a");
        zk.ok("create /old");
        let operations = "# a comment\ncheck --version 0 /a\n\nset --version 0 /a \"two words\\n\\xff\"\n\
                          create /a/b data\ncreate -s /a/job- \ndelete /old\n";

        // `multi` prints the created paths. The sequence number is 1, because it counts all
        // children that were created before, and `/a/b` was the first.
        assert_eq!(zk.run_with_stdin("multi", operations).ok(), "/a/b\n/a/job-0000000001\n");

        assert_eq!(zk.run("get /a").stdout, b"two words\n\xff");
        assert_eq!(zk.ok("ls -R /"), "/\n/a\n/a/b\n/a/job-0000000001\n");
        let nodes = zk.json("get /a");
        assert_eq!(nodes[0]["stat"]["version"], 1);
    });
}

#[test]
fn the_error_names_the_line_and_nothing_is_applied() {
    on_each_server("multi-fails", |zk| {
        let operations = temp_file("multi-fails", b"create /a\n# the next is there already\ncreate /a\nset /none x\n");

        zk.run(&format!("multi {operations}"))
            .fails(exit::CONFLICT, &["multi-fails, line 3: /a: node exists; no operation was applied"]);
        zk.run_with_stdin("multi -", "check /none\n")
            .fails(exit::NO_NODE, &["standard input, line 1: /none: no such node"]);

        assert_eq!(zk.ok("ls /"), "");
    });
}

#[test]
fn an_invalid_line_is_refused_before_anything_is_sent() {
    let (server, zk) = in_memory();
    for (line, message) in [
        ("frobnicate /a", "unrecognized subcommand 'frobnicate'"),
        ("set /a", "<DATA>"),
        ("create \"/a", "a quote is not closed"),
        // Quotes must enclose a whole word. Removing inner ones, as shells do, would corrupt JSON.
        ("set /a {\"a\":1}", "quote"),
        ("set /a it's", "quote"),
        ("check --version x /a", "invalid value 'x'"),
        ("create -e /a", "unexpected argument '-e'"),
        ("create relative", "invalid path"),
    ] {
        zk.run_with_stdin("multi", format!("create /before\n{line}\n"))
            .fails(exit::USAGE, &["standard input, line 2: ", message]);
    }
    assert!(server.get("/before").is_none());
}

#[test]
fn results_in_json_name_their_lines() {
    let (server, zk) = in_memory();
    zk.ok("create /a");

    let outcome = zk.run_with_stdin("--json multi", "check /a\n\nset /a x\ncreate /b\ndelete /b\n").ok();

    let mut results = json_lines(&outcome);
    assert_eq!(results[1]["stat"]["mzxid"], server.node("/a").unwrap().stat.mzxid.to_string());
    let zxid = results[1].as_object_mut().unwrap().remove("stat").unwrap()["mzxid"].clone();
    assert_eq!(
        results,
        [
            json!({ "line": 1, "checked": "/a" }),
            json!({ "line": 3, "set": "/a" }),
            json!({ "line": 4, "created": "/b", "czxid": zxid }),
            json!({ "line": 5, "deleted": "/b" }),
        ]
    );
}

#[cfg(target_os = "linux")]
#[test]
fn many_blank_lines_do_not_exhaust_memory() {
    let (server, zk) = in_memory();
    for (command, line, exists) in [("multi", "create /a", true), ("rm -", "/a", false)] {
        let input = temp_file("blank-lines", ("\n".repeat(sized(100_000, 3_000_000)) + line).as_bytes());

        // Limit the heap of `zk` to about 60 MB.
        zk.run_in_bash(&format!("ulimit -d 60000; zk {command} < {input}")).ok();

        assert_eq!(server.get("/a").is_some(), exists);
    }
}

#[test]
fn too_many_operations_or_words_are_refused_before_the_rest_is_parsed() {
    let zk = Zk::without_server();

    // The operations exceed 1 KiB before the last line. If `zk` went on to parse that line, it
    // would fail with a usage error instead.
    zk.run_with_stdin("--max-size 1k multi", "check /a\n".repeat(100) + "nonsense").fails(exit::ERROR, &["--max-size"]);
    zk.run_with_stdin("multi", "a ".repeat(1_000_001)).fails(exit::USAGE, &["1000000 words"]);
}
