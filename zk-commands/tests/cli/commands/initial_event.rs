//! `watch --initial`.

use std::sync::Mutex;

use crate::{prelude::*, server_files::empty_folder, throttling::proxy::Throttle};

#[test]
fn the_first_event_is_a_resync_that_counts() {
    on_each_server("watch-initial", |zk| {
        zk.run_with_stdin("multi", "create /a top\ncreate /a/b below").ok();

        for (arguments, printed) in [
            ("/a", "Resync /a\n"),
            ("-R /a", "Resync /a\n"),
            ("--data /a", "Resync /a\ntop\n"),
            ("-R --data /a", "Resync /a\ntop\nResync /a/b\nbelow\n"),
            ("/missing", "Resync /missing\n"),
            ("--data /missing", "Resync /missing\n"),
            ("-R --data /missing", "Resync /missing\n"),
            ("--json /a", "{\"event\":\"Resync\",\"path\":\"/a\",\"zxid\":null}\n"),
            ("/a -- printenv ZK_EVENT", "Resync\n"),
            ("/missing -- printenv ZK_PATH", "/missing\n"),
        ] {
            let line = format!("watch --initial -n 1 {arguments}");

            zk.run(&line).exits_with(0, printed, &["zk: watching"]);
            zk.run_with_stdin("shell", line).exits_with(0, printed, &["zk: watching"]);
        }
        zk.run("watch --initial -n 1 /a -- false").fails(1, &["the command failed"]);
    });
}

#[test]
fn later_events_follow_the_current_data() {
    let (_server, zk) = in_memory();
    zk.ok("create /a old");
    let mut watch = zk.start("--json watch --initial --data -n 2 /a");

    let first = json_lines(&watch.stdout_line()).remove(0);
    zk.ok("set /a new");
    let second = json_lines(&watch.stdout_line()).remove(0);

    assert_eq!([&first["event"], &first["data"]], ["Resync", "old"]);
    assert_eq!([&second["event"], &second["data"]], ["NodeDataChanged", "new"]);
    assert!(watch.wait_for_exit().status.success());
}

/// A step is a request of `watch`, or of the command's first run. The last one ends the command's
/// session, after it has read the node.
#[test]
fn the_command_sees_a_change_at_any_step_of_the_start() {
    // The test creates a child to end the watch, after the runs for all earlier events.
    const SCRIPT: &str = "test $ZK_EVENT != NodeChildrenChanged || exit 143; zk get /a; echo";
    for step in 0.. {
        let (server, other) = in_memory();
        other.ok("create /a old");
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&requests);
        let proxy = Throttle::start(&server, move |request| {
            let mut recorded = recorded.lock().unwrap();
            if request.op != OpCode::Ping {
                if recorded.len() == step {
                    other.ok("set /a new");
                }
                recorded.push(request.op);
            }
            false
        });

        let mut watch = proxy.zk.start_words(&["watch", "--initial", "/a", "--", "sh", "-c", SCRIPT]);
        watch.wait_for_stderr("watching");
        wait_until("the node has changed", || requests.lock().unwrap().len() > step);
        Zk::on(server.connect_string()).ok("create /a/end");

        let printed = std::io::read_to_string(watch.stdout.take().unwrap()).unwrap();
        let requests = requests.lock().unwrap();
        assert_eq!(printed.lines().last(), Some("new"), "a change before request {step} of {requests:?}");
        if requests[step] == OpCode::CloseSession {
            assert_eq!(printed, "old\nnew\n");
            break;
        }
    }
}

#[test]
fn the_example_of_the_docs_keeps_a_file_up_to_date() {
    let docs = include_str!("../../../../docs/cli.md");
    let example = docs.lines().find(|line| line.starts_with("zk watch --initial")).unwrap();
    let (_server, zk) = in_memory();
    let folder = empty_folder("watch-file");
    let contents = || fs::read_to_string(folder.join("db.conf")).unwrap_or_default();
    zk.ok("create -p /config/db old");
    let mut shell = zk.external_command("sh");
    shell.args(["-c", &format!("exec {example}")]).current_dir(&folder);

    let mut watch = Running::of(shell);

    wait_until("the file has the current data", || contents() == "old");
    zk.ok("set /config/db new");
    wait_until("the file has the new data", || contents() == "new");
    zk.ok("rm /config/db");
    watch.wait_for_stderr("while /config/db was missing; still watching");
    assert_eq!(contents(), "new");
    zk.ok("create /config/db back");
    wait_until("the file has the data of the new node", || contents() == "back");
}

#[test]
fn only_a_failure_while_the_node_is_missing_keeps_the_watch() {
    let (_server, zk) = in_memory();
    zk.run("watch --initial -n 1 /a -- false").fails(1, &["the command failed"]);
    let watches = ["/a", "-R /a"].map(|arguments| {
        let mut watch = zk.start(&format!("watch --initial {arguments} -- false"));
        watch.wait_for_stderr("still watching");
        watch
    });

    zk.ok("create /a");

    for watch in watches {
        let Exited { status, stderr } = watch.wait_for_exit();
        assert_eq!((status.code(), &*stderr), (Some(1), "zk: /a: the command failed with exit code 1\n"));
    }
}
