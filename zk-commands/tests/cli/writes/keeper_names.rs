//! Tree commands that meet a name which only ClickHouse Keeper accepts.

use zk_testing::ensemble::{Proxy, read_frame};

use super::*;

/// Serves `/t` with the children `a`, `m📈` and `z`. The in-memory server refuses the second name,
/// so a proxy puts it into the replies.
fn start() -> (TestServer, Proxy, Zk) {
    let (server, zk) = in_memory();
    zk.run_with_stdin("multi", "create /t\ncreate /t/a\ncreate /t/m-ODD\ncreate /t/z\ncreate /empty\n").ok();
    let proxy = Proxy::start_with(server.address(), |mut client, mut server| {
        loop {
            server.write_all(&read_frame(client)?)?;
            let mut reply = read_frame(server)?;
            while let Some(start) = reply.windows(5).position(|bytes| bytes == b"m-ODD") {
                reply[start..start + 5].copy_from_slice("m📈".as_bytes());
            }
            client.write_all(&reply)?;
        }
    })
    .unwrap();
    let zk = Zk::on(proxy.address().to_string());
    (server, proxy, zk)
}

/// Checks that the command reports the name once and fails. Returns its output.
#[track_caller]
fn run_with_report(zk: &Zk, line: &str) -> String {
    let outcome = zk.run(line);
    assert_eq!(outcome.code, Some(exit::ERROR), "{line}: {outcome}");
    assert_eq!(outcome.stderr.matches("/t/m📈: the name is not valid").count(), 1, "{line}: {outcome}");
    outcome.stdout_text().to_owned()
}

#[test]
fn commands_that_read_continue_behind_an_invalid_name() {
    let (_server, _proxy, zk) = start();

    for (line, later_node) in [
        ("export /t", "\"/z\""),
        ("export --acl /t", "\"/z\""),
        ("tree /t", " z\n"),
        ("ls -l /t", " z\n"),
        ("ls -R /t", "/t/z"),
        ("find /t", "/t/z"),
        ("du /t", "/t/z"),
        ("acl get -R /t", "/t/z"),
        ("acl set -R --dry-run /t world:anyone:ra", "/t/z"),
        ("acl remove -R --dry-run /t world:anyone:w", "/t/z"),
        ("rm -r --dry-run /t", "/t/z"),
    ] {
        let printed = run_with_report(&zk, line);
        assert!(printed.contains(later_node), "{line}: {printed}");
    }
    run_with_report(&zk, "ephemerals /t");
    zk.run("diff /t /empty").exits_with(exit::CONFLICT, "- /a \"\"\n- /z \"\"\n", &["the name is not valid"]);
}

#[test]
fn commands_that_write_continue_behind_an_invalid_name() {
    let (server, _proxy, zk) = start();

    run_with_report(&zk, "cp -r /t /copy");
    assert_eq!(server.children("/copy").unwrap(), ["a", "z"]);
    run_with_report(&zk, "acl set -R /t world:anyone:cdra");
    assert_eq!(acl_of(&server, "/t/z"), ["world:anyone:cdra"]);
    run_with_report(&zk, "acl remove -R /t world:anyone:c");
    assert_eq!(acl_of(&server, "/t/z"), ["world:anyone:dra"]);
    run_with_report(&zk, "rm -r /t");
    assert_eq!(server.children("/t").unwrap(), ["m-ODD"]);
}

#[test]
fn commands_that_need_the_whole_tree_change_nothing() {
    let (server, _proxy, zk) = start();
    let before = server.dump("/");

    for line in ["mv /t /moved", "mirror /t /empty", "mirror /empty /t", "cp -r --overwrite /t /empty"] {
        run_with_report(&zk, line);
        assert_eq!(server.dump("/"), before, "{line}");
    }
}
