//! Output to a closed pipe or a full disk, and the progress display on a terminal.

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
    if skip::without("/dev/full", Path::new("/dev/full").exists()) {
        return;
    }
    let (_server, zk) = in_memory();
    let full = fs::File::options().write(true).open("/dev/full").unwrap();

    let output = zk.command(&["ls", "/"]).stdout(full).output().unwrap();

    assert_eq!(output.status.code(), Some(exit::ERROR));
    assert!(String::from_utf8(output.stderr).unwrap().contains("No space left"));
}

#[test]
fn a_long_walk_shows_its_progress_only_on_a_terminal() {
    if without_terminal() {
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

    // The total is `/t` and its 300 children.
    assert!(shown.contains("deleting [") && shown.contains(" of 301"), "{shown:?}");
    assert!(shown.ends_with("\r\u{1b}[2K"), "the line is erased: {shown:?}");
    assert_eq!(piped.code, Some(0));
    assert_eq!(piped.stderr, "");
    assert!(server.get("/t").is_none() && server.get("/u").is_none());
}

#[test]
fn with_stdout_closed_a_command_still_does_its_work_and_reports_errors() {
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

    // `/none` is missing, which must set the exit code. All other nodes must still be deleted.
    let removed = without_reader(&format!("--json rm -r /none {}", trees.join(" "))).wait().unwrap();
    assert_eq!(removed.code(), Some(exit::NO_NODE));
    // Only `/zookeeper` is left.
    assert_eq!(server.children("/").unwrap().len(), 1);

    // `create -e` must keep its ephemeral node, although it cannot print the path.
    let mut holder = without_reader("create -e /me");
    let stderr = std::io::BufRead::lines(std::io::BufReader::new(holder.stderr.take().unwrap()));
    let is_holding_node = stderr.map_while(Result::ok).any(|line| line == "zk: /me is there until Ctrl-C");
    holder.kill().unwrap();
    holder.wait().unwrap();
    assert!(is_holding_node);
}
