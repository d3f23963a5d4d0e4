//! What `zk` does differently on a terminal: it escapes its output, and does not silently wait for
//! input.

use crate::prelude::*;

/// Control sequences: "clear screen" with `ESC [` and with the single character CSI, a
/// right-to-left override, and a line separator.
const CONTROL_SEQUENCES: &str = "\u{1b}[2J\u{9b}2J\u{202e}\u{2028}x";
const ESCAPED: &str = "\\u{1b}[2J\\u{9b}2J\\u{202e}\\u{2028}x";

#[test]
fn control_characters_are_escaped_on_a_terminal() {
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    let acl = format!("ip:{CONTROL_SEQUENCES}:r");
    zk.run_words(&["create", "/a", CONTROL_SEQUENCES]).ok();
    let credentials = temp_file("harmful-auth", format!("digest:{CONTROL_SEQUENCES}:x").as_bytes());
    let nodes = temp_file("harmful.json", json!([{ "path": CONTROL_SEQUENCES }]).to_string().as_bytes());
    // Also try to plant the sequences in the node's ACL. They are not a valid IP address, so the
    // command may fail. Either way, the node stays readable for the commands below.
    zk.run_words(&["acl", "set", "/a", &acl, "world:anyone:cdrwa"]);

    for line in [
        // The sequences appear as a node's data.
        "get /a",
        "--json get /a",
        // They appear as the user's name.
        &format!("--auth-file {credentials} whoami"),
        &format!("--auth-file {credentials} --json whoami"),
        // Error messages quote them: as a path in a file, a path argument, and a surplus argument.
        &format!("import /b {nodes}"),
        &format!("get '/none{CONTROL_SEQUENCES}'"),
        &format!("get /a '{CONTROL_SEQUENCES}'"),
    ] {
        let shown = zk.on_terminal(line);
        let text = shown.stdout_text();
        let mut control_characters = CONTROL_SEQUENCES.chars().filter(|character| !character.is_ascii_graphic());
        let has_raw_control = control_characters.any(|character| text.contains(character));
        assert!(!has_raw_control, "{line}: {text:?}");
        // The text was escaped rather than omitted. Plain and JSON output escape U+202E
        // differently, but both forms contain its digits.
        assert!(text.contains("202e"), "{line}: {text:?}");
    }
    assert!(zk.on_terminal("get /a").stdout_text().contains(ESCAPED));
    assert_eq!(zk.ok("get /a"), CONTROL_SEQUENCES, "output to a pipe must not be escaped");
    assert_eq!(zk.json("get /a")[0]["data"], CONTROL_SEQUENCES);
}

/// Without a file argument, `import` and `multi` read standard input. On a terminal, that would
/// look like a hang, so they print the correct usage instead.
#[test]
fn on_a_terminal_a_missing_file_argument_is_a_usage_error() {
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    for (line, message) in [
        // The user forgot the node path, and `config.json` is not a valid node path.
        ("import config.json", "zk import /PATH FILE"),
        // `zk` takes `/config.json` as the node path, so the file argument is missing.
        ("import /config.json", "zk import /PATH FILE"),
        ("multi", "zk multi -"),
    ] {
        let outcome = zk.on_terminal(line);
        assert_eq!(outcome.code, Some(exit::USAGE), "{outcome}");
        assert!(outcome.stdout_text().contains(message), "{outcome}");
    }
}
