//! The help texts, and the command lines in `docs/cli.md`.

use std::assert_matches;

use crate::prelude::*;

#[test]
fn help_is_the_documentation() {
    let zk = Zk::without_server();
    let help = zk.ok("--help");
    for topic in [
        "Examples:",
        "Exit codes:",
        "ZK_SERVERS",
        "ZK_AUTH",
        "--tls-crl",
        "--json",
        "standard input",
        "the node does not exist",
    ] {
        assert!(help.contains(topic), "{topic}");
    }
    // A command's help refers to `zk --help` instead of listing global options such as `--tls-crl`.
    for command in listed_commands(&help) {
        let command_help = zk.ok(&format!("{command} --help"));
        assert!(command_help.contains("Usage: zk "), "{command_help}");
        assert!(
            command_help.contains("Example")
                && command_help.contains("\"zk --help\"")
                && !command_help.contains("--tls-crl"),
            "{command_help}"
        );
    }
    assert!(zk.ok("multi --help").contains("create [-s] [-c] [--ttl TIME] PATH [DATA]"));
    // The help of a simple command fits on a terminal of 24 lines.
    assert!(zk.ok("get --help").lines().count() <= 24);
    assert!(zk.ok("admin --help").contains("mntr"));
    assert!(zk.ok("--version").starts_with("zk "));
}

#[test]
fn the_short_help_groups_all_commands_and_leaves_the_rest_to_the_long_one() {
    let zk = Zk::without_server();

    let short = zk.ok("-h");

    assert_eq!(listed_commands(&short), listed_commands(&zk.ok("--help")));
    assert!(short.lines().count() < 80, "{short}");
    for part in ["\nTrees:\n  tree ", "\nServers:\n  doctor ", "--servers", "--json", "\"zk --help\""] {
        assert!(short.contains(part), "{part}: {short}");
    }
    for part in ["--tls-crl", "--small-nodes", "ZK_AUTH", "Exit codes"] {
        assert!(!short.contains(part), "{part}: {short}");
    }
    zk.run("").fails(exit::USAGE, &[&short]);
}

#[test]
fn a_mistyped_command_suggests_the_one_that_was_meant() {
    let (_server, zk) = in_memory();
    for (line, meant) in [
        ("gte /a", "'get'"),
        ("sl /", "'ls'"),
        ("acl delete /a world:anyone:r", "'acl remove'"),
        ("--json acl --yes rm /a", "'acl remove'"),
        ("acl gte /a", "'acl get'"),
    ] {
        for outcome in [zk.run(line), zk.run_with_stdin("shell", line)] {
            assert!(!outcome.stderr.contains("zk rm"), "{outcome}");
            outcome.fails(exit::USAGE, &[meant]);
        }
    }
    assert!(!zk.run("acl deleteall /a").stderr.contains("zk rm"));
    zk.run("delete /a").fails(exit::USAGE, &["'zk rm'"]);
}

#[test]
fn the_help_command_prints_the_same_as_the_help_option() {
    let (_server, zk) = in_memory();
    for command in ["", "import", "acl", "acl set", "mntr"] {
        assert_eq!(zk.ok(&format!("help {command}")), zk.ok(&format!("{command} --help")), "{command}");
    }
    assert_eq!(zk.run_with_stdin("shell", "help acl set").ok(), zk.ok("acl set --help"));
    zk.run("help frobnicate").fails(exit::USAGE, &["unrecognized subcommand"]);
    // `deleteall` is a zkCli command, so the error names its equivalent.
    zk.run("help deleteall").fails(exit::USAGE, &["zk rm -r"]);
}

#[test]
fn the_shell_has_help_for_its_own_commands() {
    let (_server, zk) = in_memory();
    for command in ["cd", "pwd", "help", "exit", "quit"] {
        let help = zk.run_with_stdin("shell", format!("help {command}")).ok();
        assert!(help.contains("cd [PATH]") && help.contains("exit, quit"), "{command}: {help}");
    }
}

fn read_cli_docs() -> String {
    fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/cli.md")).unwrap()
}

fn listed_commands(help: &str) -> Vec<&str> {
    let lines = help.lines().skip_while(|line| *line != "Nodes:").take_while(|line| *line != "Options:");
    let names: Vec<&str> = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
    assert!(names.len() > 30 && names.contains(&"mirror"), "{names:?}");
    names
}

/// Returns the arguments of a documented command line, changed so that it touches no real server:
/// addresses become `closed_port`, and system folders move below `empty_folder`.
fn isolated_arguments(line: &str, closed_port: &str, empty_folder: &str) -> Vec<String> {
    const SERVER_OPTIONS: [&str; 3] = ["-s", "--servers", "--other"];
    const SYSTEM_FOLDERS: [&str; 4] = ["/etc/", "/opt/", "/usr/", "/var/"];
    const SHELL_SYNTAX: [&str; 3] = ["#", ">", "|"];
    let mut arguments = Vec::new();
    let mut previous_word = "";
    for word in line.split_whitespace().skip(1).take_while(|word| !SHELL_SYNTAX.contains(word)) {
        if SERVER_OPTIONS.contains(&previous_word) {
            arguments.push(closed_port.to_owned());
        } else if SYSTEM_FOLDERS.iter().any(|folder| word.starts_with(folder)) {
            arguments.push(format!("{empty_folder}{word}"));
        } else {
            arguments.push(word.to_owned());
        }
        previous_word = word;
    }
    arguments
}

#[test]
fn every_command_line_in_the_docs_is_valid() {
    let docs = read_cli_docs();
    let root = temp_folder("tour-root");
    let closed = ClosedPort::new();
    let nowhere = closed.address.to_string();
    let zk = Zk::on(&nowhere);
    let lines: Vec<&str> = docs.lines().filter(|line| line.starts_with("zk ")).collect();
    for line in &lines {
        let words = isolated_arguments(line, &nowhere, &root.display().to_string());
        // There is no server, and the files do not exist, but each command line must be valid.
        // So it may fail, but not with `USAGE`. Commands that run a child program, such as `lock`,
        // report their own failures as `ZK_FAILED`.
        let output = zk.command(&["--timeout", "1ms"]).args(words).current_dir(&root).output().unwrap();
        let outcome = Outcome::of(output);
        assert_matches!(outcome.code, Some(0 | exit::ERROR | exit::CONNECTION | exit::ZK_FAILED), "{line}: {outcome}");
    }
    assert!(lines.len() > 15, "too few command lines were found in docs/cli.md");
}

#[test]
fn the_tour_of_the_docs_runs_in_order() {
    let docs = read_cli_docs();
    let tour = docs.split("```").find_map(|block| block.strip_prefix("sh\n")).unwrap();
    // The first line names the page's server, and the last one runs until it is interrupted.
    let [servers, commands @ .., watch] = &Vec::from_iter(tour.lines())[..] else { panic!("{tour}") };
    assert!(servers.starts_with("export ZK_SERVERS=") && watch.starts_with("zk watch"), "{tour}");
    on_each_server("docs-tour", |zk| {
        let zk = Zk::on(format!("{}/app", zk.servers()));
        let folder = crate::server_files::empty_folder("docs-tour");
        let mut exports = String::new();
        for line in commands {
            if line.starts_with("export ") {
                exports += &format!("{line}\n");
            }
            let mut shell = zk.external_command("sh");
            let outcome = Outcome::of(
                shell
                    .args(["-c", &format!("{exports}{line}")])
                    .env("EDITOR", "true")
                    .current_dir(&folder)
                    .output()
                    .unwrap(),
            );

            let has_findings = line.starts_with("zk doctor") && outcome.code == Some(exit::PROBLEMS_FOUND);
            assert!(outcome.code == Some(0) || has_findings, "{line}: {outcome}");
            assert!(!line.starts_with("zk find") || outcome.stdout_text() == "/config/db\n", "{line}: {outcome}");
        }
    });
}

#[test]
fn the_help_of_watch_states_which_changes_go_unnoticed() {
    let (_server, zk) = in_memory();

    let help = Vec::from_iter(zk.ok("watch --help").split_whitespace()).join(" ");

    assert!(help.contains("Changes of an unreadable descendant go unnoticed"), "{help}");
}

#[test]
fn the_help_of_wait_shows_no_default_timeout() {
    for line in ["wait -h", "wait --help"] {
        let help = Zk::without_server().ok(line).split_whitespace().collect::<Vec<_>>().join(" ");

        assert!(help.contains("[default: no limit]") && !help.contains("default: 10s"), "{help}");
    }
}
