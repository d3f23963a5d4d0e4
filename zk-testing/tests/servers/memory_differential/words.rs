//! Four-letter words: the same lines, except for their numbers, and for values that a server in
//! memory does not have.

use zk_proto::code::{AddWatchMode, CreateMode, OpCode};
use zk_testing::ensemble;

use crate::{
    memory_client::{create, trace::Run},
    memory_differential::{compare, requests::*, same},
};

/// Replaces every number by `#`, and sorts lines without an order.
fn shape(text: &str) -> String {
    let is_digit = |character: char| character.is_ascii_digit();
    let mut shape = String::new();
    let mut rest = text;
    while let Some(character) = rest.chars().next() {
        let number = rest.strip_prefix("0x").map_or_else(
            || rest.find(|character| !is_digit(character)).unwrap_or(rest.len()),
            |digits| 2 + digits.find(|character: char| !character.is_ascii_hexdigit()).unwrap_or(digits.len()),
        );
        match number {
            0 => shape.push(character),
            _ => shape.push('#'),
        }
        rest = &rest[number.max(character.len_utf8())..];
    }
    shape
}

/// Leaves out what depends on how long the connections before this one have been closed: `dump`
/// lists a time for each moment at which one of them would have ended.
fn without_repeated_lines(text: &str) -> String {
    let mut lines: Vec<&str> = Vec::new();
    for line in text.lines() {
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines.join("\n")
}

/// Returns the part of each line before the first of these characters.
fn keys(text: &str, separator: char) -> Vec<&str> {
    text.lines().map(|line| line.split(separator).next().unwrap_or_default()).collect()
}

#[test]
fn words_are_answered_as_by_a_real_server() {
    compare(ensemble::Builder::new(), same, |run: &mut Run, _| {
        for word in ["wchs", "wchc", "wchp", "dump"] {
            let text = run.word(word);
            run.note(format!("{word} at first: {}", without_repeated_lines(&shape(&text))));
        }
        run.connect("a");
        run.call("a", OpCode::Create, &create("/e", "", CreateMode::Ephemeral));
        run.call("a", OpCode::GetData, &get("/e", true));
        run.call("a", OpCode::AddWatch, &watch("/e", AddWatchMode::Persistent));
        run.call("a", OpCode::Exists, &get("/none", true));
        run.call("a", OpCode::GetChildren, &get("/", true));
        for word in ["ruok", "isro", "wchs", "wchc", "wchp", "cons", "srvr", "stat", "crst", "srst", "dirs", "gtmk"] {
            let text = run.word(word);
            let text = shape(&text);
            let reported: Vec<_> = text.lines().filter(|line| !line.starts_with("Zookeeper version: ")).collect();
            let mut reported = reported.join("\n");
            // Connections and watched paths are in the order of a hash table, and the state of a
            // socket depends on the moment.
            if matches!(word, "wchc" | "wchp" | "stat" | "cons") {
                let mut lines: Vec<_> = reported.lines().collect();
                lines.sort_unstable();
                reported = lines.join("\n");
            }
            run.note(format!("{word}: {reported} ({})", text.ends_with('\n')));
        }
        let conf = run.word("conf");
        run.note(format!("conf: {:?}", keys(&conf, '=')));
        let envi = run.word("envi");
        run.note(format!("envi: {:?}", &keys(&envi, '=')[..3]));
        let mntr = run.word("mntr");
        for name in [
            "version",
            "server_state",
            "znode_count",
            "ephemerals_count",
            "watch_count",
            "num_alive_connections",
            "global_sessions",
            "outstanding_requests",
            "min_latency",
            "max_latency",
            "avg_latency",
            "uptime",
        ] {
            run.note(format!("mntr {name}: {}", keys(&mntr, '\t').contains(&&*format!("zk_{name}"))));
        }
        for name in ["znode_count", "ephemerals_count", "watch_count", "global_sessions"] {
            let line = mntr.lines().find(|line| line.contains(name));
            run.note(format!("mntr {line:?}"));
        }
    });
}
