//! Checks that the snippets in `docs/embedding` match the examples.

use std::{fs, path::Path};

/// A page of `docs/embedding`, and the files that its snippets come from.
struct Page {
    name: &'static str,
    sources: &'static [&'static str],
}

const PAGES: [Page; 2] = [
    Page {
        name: "event-loops.md",
        sources: &[
            "zk-blocking/examples/own_loop.rs",
            "zk-proto/examples/mio_loop/main.rs",
            "zk-proto/examples/mio_loop/zookeeper.rs",
            "zk-proto/examples/smol_io.rs",
            "tests/zk-tests/examples/compio_io.rs",
        ],
    },
    Page {
        name: "bare-protocol.md",
        sources: &[
            "zk-proto/docs/bare_loop.rs",
            "zk-proto/docs/ephemeral_node.rs",
            "zk-proto/examples/bare_lock.rs",
            "tests/zk-tests/examples/printing_proxy.rs",
        ],
    },
];

#[test]
fn every_snippet_of_a_page_is_in_its_example() {
    for Page { name, sources } in PAGES {
        let examples: Vec<_> = sources.iter().map(|source| lines(&read(source))).collect();
        let snippets = snippets(&read(&format!("docs/embedding/{name}")));

        assert!(snippets.len() >= 2, "{name} has fewer than two snippets");
        for snippet in snippets {
            let is_shown = examples.iter().any(|example| example.windows(snippet.len()).any(|part| part == snippet));
            assert!(is_shown, "{name} has a snippet that is in none of its examples:\n{}", snippet.join("\n"));
        }
    }
}

#[test]
fn every_page_is_checked_and_linked_from_the_index() {
    let index = read("docs/embedding/README.md");

    for entry in fs::read_dir(root().join("docs/embedding")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if name == "README.md" {
            continue;
        }
        assert!(PAGES.iter().any(|page| page.name == name), "{name} is not in `PAGES`");
        assert!(index.contains(&format!("({name})")), "{name}");
    }
}

/// The most lines that the loop of an example may take, without comments and blank lines.
const MAX_LOOP_LINES: usize = 50;

#[test]
fn the_part_of_an_example_that_users_copy_stays_short() {
    for example in [
        "zk-proto/examples/bare_lock.rs",
        "zk-proto/examples/frame_loop.rs",
        "zk-proto/examples/mio_loop/zookeeper.rs",
        "zk-proto/examples/no_std/src/lib.rs",
        "zk-proto/examples/one_thread.rs",
        "zk-proto/examples/smol_io.rs",
        "tests/zk-tests/examples/calloop_loop.rs",
        "tests/zk-tests/examples/compio_io.rs",
        "tests/zk-tests/examples/printing_proxy.rs",
    ] {
        let text = read(example);
        // Two marker comments split an example. Users copy "the loop's part", which drives the
        // client.
        let part = text
            .split_once("// The loop's part.")
            .unwrap_or_else(|| panic!("{example} lacks the marker of the loop's part"))
            .1;
        let count = code_lines(part.split("// The program's part.").next().unwrap_or_default());

        assert!(count <= MAX_LOOP_LINES, "the loop's part of {example} has {count} lines");
    }
}

fn code_lines(text: &str) -> usize {
    text.lines().filter(|line| !line.trim().is_empty() && !line.trim_start().starts_with("//")).count()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Returns the lines without their indentation.
fn lines(text: &str) -> Vec<String> {
    text.lines().map(|line| line.trim().to_owned()).collect()
}

fn snippets(page: &str) -> Vec<Vec<String>> {
    let lines = lines(page);
    let begins = lines.iter().enumerate().filter(|(_, line)| *line == "```rust").map(|(index, _)| index + 1);
    begins.map(|begin| lines[begin..].iter().take_while(|line| *line != "```").cloned().collect()).collect()
}
