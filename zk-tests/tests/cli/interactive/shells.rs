//! Closed or full outputs, the help texts, the documented command lines, and the progress display.

use crate::prelude::*;

#[test]
fn output_to_a_closed_pipe_ends_quietly() {
    let (_server, zk) = in_memory();
    // Enough nodes that the commands still have output to write after the first line.
    let nodes: Vec<String> = (0..5_000).map(|n| format!("{{\"path\":\"/node-{n:04}\"}}")).collect();
    zk.run_with_stdin("import /t -", format!("[{{\"path\":\"/\"}},{}]", nodes.join(","))).ok();
    for line in ["ls -R /", "ls /t", "ls -l /t", "tree /", "export /", "--json ls -R /"] {
        let mut running = zk.start(line);
        assert!(!running.stdout_line().is_empty());
        drop(running.stdout.take());

        let Exited { status, stderr } = running.wait_for_exit();
        assert_eq!(status.code(), Some(0), "{line}");
        assert_eq!(stderr, "", "{line}");
    }
    let mut help = isolated_command(crate::zk_binary()).arg("--help").stdout(Stdio::piped()).spawn().unwrap();
    drop(help.stdout.take());
    assert_eq!(help.wait().unwrap().code(), Some(0));
}

#[test]
fn a_disk_that_is_full_is_an_error() {
    let (_server, zk) = in_memory();
    let full = fs::File::options().write(true).open("/dev/full").unwrap();

    let output = zk.command(&["ls", "/"]).stdout(full).output().unwrap();

    assert_eq!(output.status.code(), Some(exit::ERROR));
    assert!(String::from_utf8(output.stderr).unwrap().contains("No space left"));
}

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
    assert!(zk.ok("multi --help").contains("create [-s] [-c] [--ttl MS] PATH [DATA]"));
    // The help of a simple command fits on a terminal of 24 lines.
    assert!(zk.ok("get --help").lines().count() <= 24);
    assert!(zk.ok("admin --help").contains("mntr"));
    assert!(zk.ok("--version").starts_with("zk "));
}

#[test]
fn the_command_help_prints_what_the_option_prints() {
    let (_server, zk) = in_memory();
    for command in ["", "import", "acl", "acl set", "mntr"] {
        assert_eq!(zk.ok(&format!("help {command}")), zk.ok(&format!("{command} --help")), "{command}");
    }
    assert_eq!(zk.run_with_stdin("shell", "help acl set").ok(), zk.ok("acl set --help"));
    zk.run("help frobnicate").fails(exit::USAGE, &["unrecognized subcommand"]);
    // `deleteall` is a zkCli command, so the error names its equivalent.
    zk.run("help deleteall").fails(exit::USAGE, &["zk rm -r"]);
}

fn read_cli_docs() -> String {
    fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/cli.md")).unwrap()
}

fn listed_commands(help: &str) -> Vec<&str> {
    let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    let names: Vec<&str> = lines.filter_map(|line| line.split_whitespace().next()).collect();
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
fn the_tour_in_the_docs_consists_of_command_lines() {
    let docs = read_cli_docs();
    let root = temp_folder("tour-root");
    let closed = ClosedPort::new();
    let nowhere = closed.address.to_string();
    let zk = Zk::on(&nowhere);
    let lines: Vec<&str> = docs.lines().filter(|line| line.starts_with("zk ")).collect();
    for line in &lines {
        let words = isolated_arguments(line, &nowhere, &root.display().to_string());
        // There is no server, and the files do not exist, but each command line must be valid.
        // So it may fail, but not with `USAGE`. Commands that run a program fail with `ZK_FAILED`.
        let output = zk.command(&["--timeout", "1ms"]).args(words).current_dir(&root).output().unwrap();
        let outcome = Outcome::of(output);
        assert!(
            matches!(outcome.code, Some(0 | exit::ERROR | exit::CONNECTION | exit::ZK_FAILED)),
            "{line}: {outcome}"
        );
    }
    assert!(lines.len() > 15, "the tour is found");
}

#[test]
fn a_long_walk_shows_its_progress_only_on_a_terminal() {
    if skip::without_program("script") {
        return;
    }
    let (server, zk) = in_memory();
    let nodes: Vec<String> = (0..300).map(|n| format!("{{\"path\":\"/{n}\"}}")).collect();
    zk.run_with_stdin("import /t -", format!("[{{\"path\":\"/\"}},{}]", nodes.join(","))).ok();
    zk.ok("cp -r /t /u");
    // Make the command slow enough for the progress display to appear.
    server.delay_replies(Duration::from_millis(500));

    let program = crate::zk_binary();
    let on_terminal = format!("{program} -s {} rm -r /t", server.connect_string());
    let output = terminal_command(&on_terminal).stdin(Stdio::null()).output().unwrap();
    let shown = String::from_utf8(output.stdout).unwrap();
    let piped = zk.run("rm -r /u");

    assert!(shown.contains("deleting [") && shown.contains(" of 301"), "{shown:?}");
    assert!(shown.ends_with("\r\u{1b}[K"), "the line is erased: {shown:?}");
    assert_eq!(piped.code, Some(0));
    assert_eq!(piped.stderr, "");
    assert!(server.get("/t").is_none() && server.get("/u").is_none());
}

#[test]
fn a_closed_output_hides_no_error_and_ends_no_work() {
    let (server, zk) = in_memory();
    // Names of 1,000 digits, so that the results overflow the output buffer while `rm` still works.
    let trees: Vec<_> = (0..20).map(|number| format!("/{number:01000}")).collect();
    zk.run_with_stdin("multi", trees.iter().map(|tree| format!("create {tree}\n")).collect::<Vec<_>>().concat()).ok();
    let without_reader = |line: &str| {
        // The reading end is dropped at once, so every write to standard output fails.
        let (output, _) = std::os::unix::net::UnixStream::pair().unwrap();
        let mut command = zk.command(&line.split(' ').collect::<Vec<_>>());
        command.stdout(std::os::fd::OwnedFd::from(output)).stderr(Stdio::piped()).spawn().unwrap()
    };

    let removed = without_reader(&format!("--json rm -r /none {}", trees.join(" "))).wait().unwrap();
    assert_eq!(removed.code(), Some(exit::NO_NODE));
    // Only `/zookeeper` is left.
    assert_eq!(server.children("/").unwrap().len(), 1);

    // `create -e` must keep its ephemeral node, although it cannot print the path.
    let mut holder = without_reader("create -e /me");
    let stderr = std::io::BufRead::lines(std::io::BufReader::new(holder.stderr.take().unwrap()));
    let holds = stderr.map_while(Result::ok).any(|line| line == "zk: /me is there until Ctrl-C");
    holder.kill().unwrap();
    holder.wait().unwrap();
    assert!(holds);
}
