//! Checks that the pages about the examples show their code.

use std::{fs, path::Path};

/// The pages of `docs/embedding`, each with the files of its example, and with the file that has
/// the loop's part where that can be taken as it is.
const PAGES: &[(&str, &[&str], Option<&str>)] = &[
    ("calloop", &["zk-tests/examples/calloop_loop.rs"], Some("zk-tests/examples/calloop_loop.rs")),
    ("completions", &["zk-tests/examples/compio_io.rs"], Some("zk-tests/examples/compio_io.rs")),
    ("frames", &["zk-proto/examples/frame_loop.rs"], Some("zk-proto/examples/frame_loop.rs")),
    (
        "mio",
        &[
            "zk-proto/examples/mio_loop/main.rs",
            "zk-proto/examples/mio_loop/zookeeper.rs",
            "zk-proto/examples/mio_loop/greeter.rs",
            "zk-blocking/examples/own_loop.rs",
        ],
        Some("zk-proto/examples/mio_loop/zookeeper.rs"),
    ),
    (
        "no-std",
        &["zk-proto/examples/no_std/src/lib.rs", "zk-proto/examples/no_std/src/main.rs"],
        Some("zk-proto/examples/no_std/src/lib.rs"),
    ),
    ("one-thread", &["zk-proto/examples/one_thread.rs"], Some("zk-proto/examples/one_thread.rs")),
    (
        "own-executor",
        &[
            "zk-proto/examples/toy_executor/count.rs",
            "zk-proto/examples/toy_executor/executor.rs",
            "zk-proto/examples/toy_executor/io.rs",
        ],
        None,
    ),
    ("proxy", &["zk-tests/examples/printing_proxy.rs"], Some("zk-tests/examples/printing_proxy.rs")),
    ("runtime", &["zk-proto/examples/smol_io.rs"], Some("zk-proto/examples/smol_io.rs")),
];

#[test]
fn every_snippet_of_a_page_is_in_its_example() {
    for (page, examples, _) in PAGES {
        let examples: Vec<_> = examples.iter().map(|name| lines(&read(name))).collect();
        let snippets = snippets(&read(&format!("docs/embedding/{page}.md")));

        assert!(snippets.len() >= 2, "{page} shows code");
        for snippet in snippets {
            let is_shown = examples.iter().any(|example| example.windows(snippet.len()).any(|part| part == snippet));
            assert!(is_shown, "{page} shows what is not in the example:\n{}", snippet.join("\n"));
        }
    }
}

/// The most lines that a loop may take, without imports, comments and blank lines.
const LOOP_LINES: usize = 50;

#[test]
fn the_part_of_the_loop_is_as_short_as_the_index_says() {
    for (page, example) in PAGES.iter().filter_map(|(page, _, part)| Some((page, (*part)?))) {
        let text = read(example);
        let part =
            text.split_once("// The loop's part.").unwrap_or_else(|| panic!("{example} marks the loop's part")).1;
        let count = code_lines(part.split("// The program's part.").next().unwrap_or_default());

        assert!(count <= LOOP_LINES, "the loop's part of {example} has {count} lines");
        let index = read("docs/embedding/README.md");
        let row = index.lines().find(|line| line.contains(&format!("({page}.md)"))).unwrap();
        assert!(row.ends_with(&format!("| {count} |")), "{count}: {row}");
    }
}

#[test]
fn the_executor_is_as_short_as_its_page_says() {
    let lines = |name| code_lines(&read(&format!("zk-proto/examples/toy_executor/{name}.rs")));
    let said = format!("{} lines, and {} more", lines("executor"), lines("io"));

    assert!(read("docs/embedding/own-executor.md").replace('\n', " ").contains(&said), "{said}");
}

/// A loop that breaks these rules fails only when the network does.
#[test]
fn every_page_leads_to_the_rules_for_dialling_and_resending() {
    let index = read("docs/embedding/README.md").replace('\n', " ");
    for rule in
        ["timeout", "sent again", "`Lost`", "has the same bytes", "spare capacity", "`Driver::set_clock`", "flush"]
    {
        assert!(index.contains(rule), "the index does not speak of {rule}");
    }
    for (page, ..) in PAGES {
        assert!(read(&format!("docs/embedding/{page}.md")).contains("(README.md#rules-for-"), "{page}");
    }
}

#[test]
fn the_index_names_every_page_and_every_example() {
    let index = read("docs/embedding/README.md");
    let pages: Vec<_> = PAGES.iter().map(|(page, ..)| format!("{page}.md")).collect();

    for page in fs::read_dir(root().join("docs/embedding")).unwrap() {
        let name = page.unwrap().file_name().into_string().unwrap();
        assert!(name == "README.md" || pages.contains(&name), "{name} is not in the table of this test");
        assert!(name == "README.md" || index.contains(&format!("({name})")), "{name}");
    }
    for (_, examples, _) in PAGES {
        let name = examples[0].split('/').nth(2).unwrap().trim_end_matches(".rs");
        assert!(index.contains(&format!("`{name}`")), "{name}");
    }
}

/// Counts the lines without comments and blank ones.
fn code_lines(text: &str) -> usize {
    text.lines().filter(|line| !line.trim().is_empty() && !line.trim_start().starts_with("//")).count()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Returns the lines without their indentation.
fn lines(text: &str) -> Vec<String> {
    text.lines().map(|line| line.trim().to_owned()).collect()
}

/// Returns the Rust snippets of a page.
fn snippets(page: &str) -> Vec<Vec<String>> {
    let lines = lines(page);
    let begins = lines.iter().enumerate().filter(|(_, line)| *line == "```rust").map(|(index, _)| index + 1);
    begins.map(|begin| lines[begin..].iter().take_while(|line| *line != "```").cloned().collect()).collect()
}
