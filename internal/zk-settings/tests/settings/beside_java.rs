//! Differential tests: Java's own classes and this crate must read random files alike.

use std::process::Command;

use zk_settings::{Password, Sasl, Settings};
use zk_testing::Rng;

use crate::support::{Directory, run};

const FILES: usize = 5_000;

#[test]
#[ignore = "it compiles a Java program; the nightly job runs it"]
fn properties_are_read_as_java_reads_them() {
    let pieces =
        ["a", "t", "ä", " ", "\t", "\x0c", "=", ":", "#", "!", "\\", "\\", "\\u00e4", "\\u0", "\n", "\r", "\r\n"];
    let files = random_files(["zookeeper.ssl.keyStore.password ", ""], &pieces);

    compare("properties", &files, |file| match Settings::from_properties(file).ok()?.tls.key_store_password {
        Some(Password::Text(password)) => Some(password),
        // The file is valid, but sets no password. That compares equal to an empty one.
        _ => Some(String::new()),
    });
}

#[test]
#[ignore = "it compiles a Java program; the nightly job runs it"]
fn jaas_is_read_as_java_reads_it() {
    let pieces = [
        "a", "n", "ä", "1", "47", ".", "-", "*", " ", "\"", "\"", "\\", "\n", "/", "/*", "*/", "'", "#", "${", "${/}",
        "{", "}",
    ];
    let start = "Client { org.apache.zookeeper.server.auth.DigestLoginModule required username=bob password=";
    // The password without quotes, and in quotes.
    let files = [random_files([start, "\n;};"], &pieces), random_files([&format!("{start}\""), "\";};"], &pieces)];

    compare("jaas", &files.concat(), |file| match Sasl::from_jaas(file, "Client").ok()? {
        Sasl::DigestMd5 { password, .. } => Some(password),
        _ => None,
    });
}

/// Returns files with up to eight random `pieces` between `start` and `end`. A piece that is listed
/// twice is twice as likely.
fn random_files([start, end]: [&str; 2], pieces: &[&str]) -> Vec<String> {
    let mut rng = Rng::new(1);
    let mut below = |limit: usize| rng.between(0, limit - 1);
    let mut middle = || (0..below(9)).map(|_| pieces[below(pieces.len())]).collect::<String>();
    (0..FILES).map(|_| format!("{start}{}{end}", middle())).collect()
}

/// Asserts that `read` finds the same password in each file as `Read.java`, which prints it in hex.
/// For an invalid file, `read` returns `None`, and Java prints `refused`.
fn compare(format: &str, files: &[String], read: fn(&[u8]) -> Option<String>) {
    let directory = Directory::new(format);
    directory.write("Read.java", include_str!("Read.java"));
    for (number, file) in files.iter().enumerate() {
        directory.write(&number.to_string(), file);
    }

    let printed = run(Command::new("java").args(["Read.java", format]).current_dir(&directory.path));

    // The JVM prints "Picked up …" if a variable such as `JAVA_TOOL_OPTIONS` is set.
    let by_java: Vec<_> = printed.lines().filter(|line| !line.starts_with("Picked up ")).collect();
    assert_eq!(by_java.len(), files.len(), "{printed}");
    // The comparison would prove little if nearly all random files were invalid.
    assert!(by_java.iter().filter(|line| **line != "refused").count() > files.len() / 4);
    for (file, by_java) in files.iter().zip(by_java) {
        let to_hex = |text: String| text.bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        assert_eq!(read(file.as_bytes()).map_or("refused".into(), to_hex), by_java, "{file:?}");
    }
}
