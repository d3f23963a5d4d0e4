//! Input that looks like one value must not be taken for another.

use crate::prelude::*;

#[test]
fn a_space_that_separates_no_words_needs_quotes() {
    let (server, zk) = in_memory();
    zk.ok("create /b");
    let before = server.dump("/");
    for command in ["multi", "shell"] {
        for (space, name) in [('\u{a0}', "U+00A0"), ('\u{202f}', "U+202F"), ('\u{3000}', "U+3000")] {
            for line in ["create /a_value", "create /a_", "set /b _value", "delete /b_", "create_/a"] {
                let outcome = zk.run_with_stdin(command, line.replace('_', &space.to_string()));

                outcome.fails(exit::USAGE, &[name, "quotes"]);
            }
        }
    }
    assert_eq!(server.dump("/"), before);

    for command in ["multi", "shell"] {
        zk.run_with_stdin(command, format!("create '/{command}\u{a0}a' 10\u{a0}km # a\u{a0}comment")).ok();
        assert_eq!(server.node(&format!("/{command}\u{a0}a")).unwrap().data.unwrap(), "10\u{a0}km");
    }
}

#[test]
fn a_size_is_a_whole_number_of_bytes_with_a_known_unit() {
    let (_server, zk) = in_memory();
    zk.ok("create /a");
    for size in ["1e-3", "15e-1", "1i", "1iB", "1e+", "1ek", "0.0001k"] {
        for option in ["quota /a --bytes", "quota /a --hard-bytes", "ls --max-size", "ls --small-nodes"] {
            zk.run(&format!("{option} {size}")).fails(exit::USAGE, &["invalid value", "byte"]);
        }
    }
    for (size, bytes) in [("0", 0), ("1e+06", 1_000_000), ("1_000", 1000), ("2Ki", 2048), ("7B", 7), ("0.5k", 512)] {
        zk.ok(&format!("quota /a --bytes {size}"));
        assert_eq!(zk.json("quota /a")[0]["bytes"]["limit"], bytes, "{size}");
    }
}

#[test]
fn no_time_causes_a_panic() {
    const LONGEST: &str = "1000000000000s";
    let (_server, zk) = in_memory();
    for line in [
        "ls / --timeout TIME",
        "ls / --session-timeout TIME",
        "srvr --timeout TIME",
        "doctor --timeout TIME",
        "wait / --timeout TIME",
        "find / --older TIME",
        "create /ttl --ttl TIME",
        "lock /a --wait TIME -- true",
        "lock /a --grace TIME -- true",
        "elect /a --wait TIME -- true",
    ] {
        let run = |time| zk.run_words(&Vec::from_iter(line.split(' ').map(|word| word.replace("TIME", time))));

        for time in ["18446744073709551615s 1000ms", "18446744073709551615s", "9000000000000000000", "40000y"] {
            run(time).fails(exit::USAGE, &["too long"]);
        }
        let longest = run(LONGEST);
        assert!(!longest.stderr.contains("panicked") && !longest.stderr.contains("invalid value"), "{longest}");
    }
}
