//! Output and prompts on a terminal.

use crate::prelude::*;

/// Control sequences: "clear screen" with `ESC [` and with the single character CSI, a
/// right-to-left override, and a line separator.
const CONTROL_SEQUENCES: &str = "\u{1b}[2J\u{9b}2J\u{202e}\u{2028}x";
const ESCAPED: &str = "\\u{1b}[2J\\u{9b}2J\\u{202e}\\u{2028}x";

#[test]
fn control_characters_are_escaped_on_a_terminal() {
    if skip::without_program("script") {
        return;
    }
    let (_server, zk) = in_memory();
    let acl = format!("ip:{CONTROL_SEQUENCES}:r");
    zk.run_words(&["create", "/a", CONTROL_SEQUENCES]).ok();
    let credentials = temp_file("harmful-auth", format!("digest:{CONTROL_SEQUENCES}:x").as_bytes());
    let nodes = temp_file("harmful.json", json!([{ "path": CONTROL_SEQUENCES }]).to_string().as_bytes());
    zk.run_words(&["acl", "set", "/a", &acl, "world:anyone:cdrwa"]);

    for line in [
        "get /a",
        "--json get /a",
        &format!("--auth-file {credentials} whoami"),
        &format!("--auth-file {credentials} --json whoami"),
        &format!("import /b {nodes}"),
        &format!("get '/none{CONTROL_SEQUENCES}'"),
        &format!("get /a '{CONTROL_SEQUENCES}'"),
    ] {
        let shown = zk.on_terminal(line);
        let text = shown.stdout_text();
        assert!(
            !CONTROL_SEQUENCES.chars().filter(|character| !character.is_ascii_graphic()).any(|c| text.contains(c)),
            "{line}: {text:?}"
        );
        assert!(text.contains("202e"), "{line}: {text:?}");
    }
    assert!(zk.on_terminal("get /a").stdout_text().contains(ESCAPED));
    assert_eq!(zk.ok("get /a"), CONTROL_SEQUENCES, "a pipe gets it as it is");
    assert_eq!(zk.json("get /a")[0]["data"], CONTROL_SEQUENCES);
}

#[test]
fn on_a_terminal_a_missing_argument_is_named_instead_of_read() {
    if skip::without_program("script") {
        return;
    }
    let (_server, zk) = in_memory();
    for (line, message) in [
        ("import config.json", "zk import /PATH FILE"),
        ("import /config.json", "zk import /PATH FILE"),
        ("multi", "zk multi -"),
    ] {
        let outcome = zk.on_terminal(line);
        assert_eq!(outcome.code, Some(exit::USAGE), "{outcome}");
        assert!(outcome.stdout_text().contains(message), "{outcome}");
    }
}
