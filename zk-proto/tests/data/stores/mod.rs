//! Key stores, keys and certificates for tests.
//!
//! The script `make` in this folder generates them with `keytool` and `openssl`. Each is a section
//! of `files.txt`: PEM verbatim, key stores in hexadecimal.

use std::{collections::BTreeMap, sync::LazyLock};

pub(crate) static FILES: LazyLock<BTreeMap<&str, Vec<u8>>> =
    LazyLock::new(|| include_str!("files.txt").split("==> ").skip(1).map(parse_section).collect());

fn parse_section(section: &str) -> (&str, Vec<u8>) {
    let (name, text) = section.split_once(" <==").expect("a section begins with a name");
    // Skip the rest of the header line. `lines` also removes any CR that Git has added.
    let lines = text.lines().skip(1);
    if name.ends_with(".pem") || name.ends_with(".key") {
        return (name, lines.flat_map(|line| line.bytes().chain(*b"\n")).collect());
    }
    let pairs = lines.flat_map(|line| (0..line.len()).step_by(2).map(move |at| &line[at..at + 2]));
    (name, pairs.map(|pair| u8::from_str_radix(pair, 16).expect("two hexadecimal digits")).collect())
}
