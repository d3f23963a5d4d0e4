//! How `zk` treats its input: text encodings, malformed files, empty pipes, and alternative
//! spellings of options.

use crate::prelude::*;

/// Returns a text in the forms in which editors save it, with and without a byte order mark.
fn encodings(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let with_crlf = text.replace('\n', "\r\n");
    let units = |text: &str| text.encode_utf16().collect::<Vec<u16>>();
    vec![
        ("utf-8", text.as_bytes().to_vec()),
        ("utf-8 with a BOM", [b"\xef\xbb\xbf", text.as_bytes()].concat()),
        ("crlf", with_crlf.clone().into_bytes()),
        ("utf-16le", [0xfeff].into_iter().chain(units(&with_crlf)).flat_map(u16::to_le_bytes).collect()),
        ("utf-16be", [0xfeff].into_iter().chain(units(text)).flat_map(u16::to_be_bytes).collect()),
    ]
}

#[test]
fn text_is_read_in_the_encodings_in_which_it_is_saved() {
    for (name, operations) in encodings("create /a größe\nset /a 'two words' # as in a shell\ncreate /a/b\n") {
        let (server, zk) = in_memory();
        zk.ok(&format!("multi {}", temp_file("encoded-multi", &operations)));
        assert_eq!(server.node("/a").unwrap().data.unwrap(), "two words", "{name}");
        // `/a` exists by now, so the conflict shows that standard input was decoded too.
        zk.run_with_stdin("multi", operations).fails(exit::CONFLICT, &["standard input, line 1: /a: node exists"]);
    }
    // The paths in the file are relative to the target, so `import /b` creates `/b` and `/b/b`.
    for (name, nodes) in encodings("[\n{\"path\":\"/\",\"data\":\"größe\"},\n{\"path\":\"/b\"}\n]\n") {
        let (server, zk) = in_memory();
        zk.ok(&format!("import /a {}", temp_file("encoded-import", &nodes)));
        zk.run_with_stdin("import /b", nodes).ok();
        assert_eq!(server.node("/a").unwrap().data.unwrap(), "größe", "{name}");
        assert!(server.get("/b/b").is_some(), "{name}");
    }
    for (name, credentials) in encodings("# a comment\n\n  digest:bob:hunter2\n") {
        let (_server, zk) = in_memory();
        zk.ok("--auth digest:bob:hunter2 create /a secret --acl auth::cdrwa");
        let credentials = temp_file("encoded-auth", &credentials);
        assert_eq!(zk.ok(&format!("get /a --auth-file {credentials}")), "secret", "{name}");
    }
}

#[test]
fn ambiguous_credentials_are_refused_with_their_line_number() {
    let (_server, zk) = in_memory();
    for (contents, message) in [
        // A trailing space or tab may or may not be meant as part of the password.
        ("digest:a:b\ndigest:bob:hunter2 \n", "line 2"),
        ("digest:bob:hunter2\t\n", "line 1"),
        // The colon after the scheme is missing.
        ("\ndigest bob:hunter2", "line 2"),
    ] {
        let credentials = temp_file("bad-credentials", contents.as_bytes());
        let outcome = zk.run(&format!("--auth-file {credentials} ls"));
        assert!(!outcome.stderr.contains("hunter2"), "{outcome}");
        outcome.fails(exit::USAGE, &["zk: --auth-file: ", &credentials, message]);
    }
}

#[test]
fn text_in_another_encoding_is_refused_with_its_line() {
    let (server, zk) = in_memory();
    // "größe" in Latin-1. `multi` treats each line as a command line, so this is a usage error.
    let operations = temp_file("latin", b"create /a\ncreate /b gr\xf6\xdfe\n");
    zk.run(&format!("multi {operations}")).fails(exit::USAGE, &["latin, line 2: ", "save the file as UTF-8"]);
    // For `import`, the file is data, and bad data is an ordinary error.
    let utf32: Vec<u8> = "\u{feff}[]".chars().flat_map(|character| u32::from(character).to_le_bytes()).collect();
    zk.run(&format!("import /a {}", temp_file("utf-32", &utf32)))
        .fails(exit::ERROR, &["utf-32: ", "save the file as UTF-8"]);
    assert!(server.get("/a").is_none());
}

#[test]
fn bad_bytes_are_refused_by_each_command_that_reads_text() {
    let (server, zk) = in_memory();
    let utf_16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    for (command, start, end, code) in [
        ("import /a", r#"[{"path":"/","data":"a"#, r#"b"}]"#, exit::ERROR),
        ("multi", "create /a a", "b\n", exit::USAGE),
        ("create /a --acl auth::cdrwa --auth-file", "digest:bob:a", "b\n", exit::USAGE),
    ] {
        let half_a_character = [&utf_16(&format!("\u{feff}{start}"))[..], b"\x00\xd8", &utf_16(end)].concat();
        let latin_1 = [start.as_bytes(), b"\xf6", end.as_bytes()].concat();
        let without_mark = utf_16(&format!("{start}{end}"));

        for contents in [half_a_character, latin_1, without_mark] {
            let file = temp_file("bad-bytes", &contents);
            zk.run(&format!("{command} {file}")).fails(code, &[&file, "save the file as UTF-8"]);
        }
    }
    assert!(server.get("/a").is_none());
}

#[test]
fn a_cr_without_an_lf_is_refused_because_a_comment_would_hide_the_next_line() {
    let (server, zk) = in_memory();
    for command in ["multi", "shell"] {
        zk.run_with_stdin(command, "# first\rcreate /a\r").fails(exit::USAGE, &["line 1: ", "a CR without an LF"]);
    }
    let credentials = temp_file("cr-auth", b"digest:bob:hunter2\rdigest:ann:x\n");
    zk.run(&format!("--auth-file {credentials} create /a")).fails(exit::USAGE, &["line 1: ", "a CR without an LF"]);
    assert!(server.get("/a").is_none());
}

#[test]
fn times_and_sizes_are_written_as_in_settings() {
    let (_server, zk) = in_memory();
    zk.ok("create /a data");

    let options = ["--max-size", "4MiB", "--session-timeout", "1m 30s"];
    assert_eq!(zk.command(&[&options[..], &["get", "/a"]].concat()).output().unwrap().stdout, b"data");
    // Unlike a timeout, an age may exceed 24 days.
    assert_eq!(zk.ok("find /a --newer 90days"), "/a\n");
    zk.run("find /a --older 30M").fails(exit::USAGE, &["write m for minutes"]);
}

#[test]
fn a_field_that_import_does_not_know_is_refused_before_anything_is_written() {
    let (server, zk) = in_memory();
    zk.ok("create /t keep");
    let nodes = temp_file("fields", b"[{\"path\":\"/a\"},\n{\"path\":\"/\",\"value\":\"new\"}]");

    zk.run(&format!("import --overwrite /t {nodes}")).fails(exit::ERROR, &["fields: unknown field `value`", "line 2"]);

    assert_eq!(zk.ok("get /t"), "keep");
    assert!(server.get("/t/a").is_none());
    let twice = "[{\"path\":\"/\",\"data\":\"a\",\"data\":\"b\"}]";
    zk.run_with_stdin("import --overwrite /t", twice).fails(exit::ERROR, &["duplicate field \"data\""]);
}

#[cfg(unix)]
#[test]
fn a_node_is_not_emptied_by_a_pipe_from_a_failed_program() {
    let (_server, zk) = in_memory();
    zk.ok("create /a keep");

    // `false` stands for a program that fails before it prints the data. `zk` sees only empty
    // input.
    for line in ["false | zk set /a -", "false | zk set /a -f /dev/stdin", "zk set /a -f <(false)"] {
        zk.run_in_bash(line).fails(exit::ERROR, &[": it was empty, so nothing was changed"]);
    }

    assert_eq!(zk.ok("get /a"), "keep");
    zk.run_with_stdin("set --allow-empty /a -", "").ok();
    assert_eq!(zk.ok("get /a"), "");
}

#[test]
fn the_recursive_flag_may_be_lower_or_upper_case() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /a/b");
    for letter in ["-r", "-R"] {
        zk.ok(&format!("cp {letter} /a /c"));
        assert_eq!(zk.ok(&format!("ls {letter} /c")), "/c\n/c/b\n");
        // The field `set` counts the nodes whose ACL was set: `/c` and `/c/b`.
        assert_eq!(zk.json(&format!("acl set {letter} /c world:anyone:cdra"))[0]["set"], 2);
        // `setAcl` is the name of `acl set` in ZooKeeper's `zkCli.sh`.
        zk.run_with_stdin("shell", format!("setAcl {letter} /c world:anyone:dra\nrm {letter} /c")).ok();
        for command in ["watch", "log"] {
            assert!(zk.ok(&format!("{command} {letter} --help")).contains("--recursive"));
        }
    }
}

#[test]
fn the_server_flag_of_zkcli_works_and_a_bare_host_gets_a_hint() {
    let (server, zk) = in_memory();

    // After `--`, the second `-server` is the node's data, and must not be taken for the flag.
    Zk::without_server().ok(&format!("-server {} create /a -- -server", server.connect_string()));

    assert_eq!(zk.ok("get /a"), "-server");
    for host in [zk.servers(), "localhost", "zk1"] {
        zk.run(&format!("{host} ls /")).fails(exit::USAGE, &[&format!("zk -s {host} ")]);
    }
    // A mistyped command gets a spelling hint instead.
    zk.run("acls get /").fails(exit::USAGE, &["'acl'"]);
}
