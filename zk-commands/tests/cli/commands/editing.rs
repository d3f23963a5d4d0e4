//! `edit`, and `--gzip`.

use flate2::read::GzDecoder;

use super::foreign_exports::gzip;
use crate::prelude::*;

/// An editor. GNU and BSD disagree on the syntax of `sed -i`.
const REPLACES_1_WITH_2: &str = r#"sh -c 'printf %s "$(sed s/1/2/ "$0")" > "$0"'"#;

/// Runs `zk edit` with an editor. In an `sh -c` editor, `$0` is the file to edit, and `$PROGRAM` is
/// the `zk` binary.
fn edit(zk: &Zk, arguments: &str, editor: &str) -> Outcome {
    let mut command = zk.command(&format!("edit {arguments}").split(' ').collect::<Vec<_>>());
    command.env("EDITOR", editor).env("PROGRAM", crate::zk_binary());
    Outcome::of(command.output().unwrap())
}

#[test]
fn the_saved_text_of_the_editor_is_written() {
    let (server, zk) = in_memory();
    zk.ok("create /a host=db1");

    edit(&zk, "/a", REPLACES_1_WITH_2).ok();
    assert_eq!(zk.ok("get /a"), "host=db2");

    // Editors append a final newline. `zk` removes it, because the original data had none.
    edit(&zk, "/a", "sh -c 'echo new > $0'").ok();
    assert_eq!(zk.ok("get /a"), "new");
    assert_eq!(server.node("/a").unwrap().stat.version, 2);
}

#[test]
fn nothing_is_written_if_the_editor_fails_or_changes_nothing() {
    let (server, zk) = in_memory();
    zk.ok("create /a x");

    edit(&zk, "/a", "sh -c 'echo new > $0; exit 3'").fails(exit::ERROR, &["the editor failed", "nothing was written"]);
    let outcome = edit(&zk, "/a", "true");
    assert_eq!(outcome.code, Some(0));
    assert_eq!(outcome.stderr, "zk: /a: not changed\n");
    edit(&zk, "/a", "/none/such").fails(exit::NOT_FOUND, &["/none/such"]);
    edit(&zk, "/a", "sh -c 'ln -sf /dev/zero $0'").fails(exit::ERROR, &["not a regular file"]);
    edit(&zk, "/none", "true").fails(exit::NO_NODE, &["/none"]);
    zk.run_with_stdin("create /binary -", &b"\xff"[..]).ok();
    edit(&zk, "/binary", "true").fails(exit::ERROR, &["the data is not text"]);

    assert_eq!(server.node("/a").unwrap().stat.version, 0);
}

#[test]
fn an_edit_that_conflicts_is_saved_in_a_file() {
    let (_server, zk) = in_memory();
    zk.ok("create /a x");

    let outcome = edit(&zk, "/a", "sh -c '\"$PROGRAM\" set /a theirs; echo mine > $0'");

    assert_eq!(zk.ok("get /a"), "theirs");
    assert!(outcome.stderr.contains("/a: the node was changed meanwhile; your text is in "), "{outcome}");
    let file = outcome.stderr.split_once("your text is in ").unwrap().1.split(' ').next().unwrap().trim();
    assert_eq!(fs::read(file).unwrap(), b"mine\n");
    fs::remove_file(file).unwrap();
    outcome.fails(exit::CONFLICT, &[]);
}

#[test]
fn compressed_data_is_read_edited_and_written() {
    let (server, zk) = in_memory();
    let stored = || {
        let mut text = String::new();
        GzDecoder::new(&server.node("/a").unwrap().data.unwrap()[..]).read_to_string(&mut text).unwrap();
        text
    };
    zk.run_with_stdin("create /a -", gzip(b"host=db1")).ok();
    assert_eq!(zk.ok("get --gzip /a"), "host=db1");
    assert_eq!(zk.json("get --gzip /a")[0]["data"], "host=db1");

    edit(&zk, "--gzip /a", REPLACES_1_WITH_2).ok();
    assert_eq!(stored(), "host=db2");

    // This fits into a request only after compression.
    let large = "x".repeat(1 << 20);
    zk.run_with_stdin("set --gzip /a -", large.clone()).ok();
    assert!(stored() == large);
}

#[test]
fn data_that_cannot_be_unpacked_is_an_error() {
    let (_server, zk) = in_memory();
    zk.ok("create /a");
    // Unpacks to 65 MiB; the limit is 64 MiB.
    let too_much = gzip(&vec![0; 1 << 20]).repeat(65);
    let truncated = &too_much[..20];
    for (data, message) in [(&b"plain"[..], "not gzip"), (truncated, "cannot unpack"), (&too_much, "67108864 bytes")] {
        zk.run_with_stdin("set /a -", data).ok();

        zk.run("get --gzip /a").fails(exit::ERROR, &["zk: /a: ", message]);
    }
}

#[test]
fn an_edit_that_the_acl_forbids_is_saved_in_a_file() {
    let (_server, zk) = in_memory();
    zk.ok("create /a x --acl world:anyone:ra");

    let outcome = edit(&zk, "/a", "sh -c 'echo mine > $0'");

    assert_eq!(zk.ok("get /a"), "x");
    let file = outcome.stderr.split_once("your text is in ").unwrap().1.split(' ').next().unwrap().trim();
    assert_eq!(fs::read(file).unwrap(), b"mine\n");
    fs::remove_file(file).unwrap();
    outcome.fails(exit::NO_AUTH, &["/a: permission missing", "WRITE"]);
}
