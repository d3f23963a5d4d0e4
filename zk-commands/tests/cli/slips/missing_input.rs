//! Commands that would succeed without doing what their author expects.

use crate::prelude::*;

#[test]
fn empty_input_is_an_error_unless_it_is_allowed() {
    let (server, zk) = in_memory();

    for line in ["create /a -", "create /b -f -", "multi", "shell"] {
        let before = server.dump("/");
        zk.run_with_stdin(line, "").fails(exit::ERROR, &["standard input: it was empty", "--allow-empty"]);
        assert_eq!(server.dump("/"), before);

        zk.run_with_stdin(&format!("{line} --allow-empty"), "").ok();
    }

    // These are empty on purpose.
    zk.run_words(&["create", "/c", ""]).ok();
    zk.ok(&format!("create /d -f {}", temp_file("empty-data", b"")));
    for line in ["multi", "shell"] {
        zk.run_with_stdin(line, "# nothing to do\n").ok();
    }
}

#[test]
#[cfg(unix)]
fn create_refuses_to_ignore_a_file_on_standard_input() {
    let (server, zk) = in_memory();
    let file = temp_file("ignored-input", b"/x\n/y\n");
    let empty = temp_file("empty-input", b"");

    zk.run_in_bash(&format!("zk create /a <'{file}'")).fails(exit::USAGE, &["standard input is a file"]);
    assert!(server.get("/a").is_none());

    assert_eq!(zk.run_in_bash(&format!("{{ zk create --allow-empty /a; cat; }} <'{file}'")).ok(), "/a\n/x\n/y\n");
    assert_eq!(zk.run_in_bash(&format!("while read path; do zk create $path; done <'{file}'")).ok(), "/x\n/y\n");
    zk.run_in_bash(&format!("zk create /b data <'{file}'")).ok();
    zk.run_in_bash(&format!("zk create /c - <'{file}'")).ok();
    zk.run_in_bash(&format!("zk create /d <'{empty}'")).ok();
    zk.run_in_bash(&format!("zk shell <'{}'", temp_file("creating-script", b"create /e\n"))).ok();
    zk.run_with_stdin("create /f", "a pipe").ok();
}

#[test]
fn cp_refuses_a_new_copy_that_would_lack_children() {
    let (server, zk) = in_memory();
    zk.ok("create -p /app/db");

    for line in ["cp /app /a", "cp --overwrite /app /a"] {
        zk.run(line).fails(exit::USAGE, &["/app: the copy would lack the children", "-r"]);
    }
    assert!(server.get("/a").is_none());

    for line in ["cp /app/db /a", "cp -r /app /b", "cp --overwrite /app /a"] {
        zk.ok(line);
    }
}

#[test]
fn rm_force_warns_of_a_missing_name_with_a_star_and_fails_for_a_final_blank() {
    let (server, zk) = in_memory();
    zk.ok("create -p /app/db");

    for options in ["-f", "-rf", "-fn", "-rfn"] {
        zk.run(&format!("rm {options} /app/* /*/db")).warns(&["warning: /app/*", "* is not a wildcard"]);
        zk.run_words(&["rm", options, "/app/db "]).fails(exit::NO_NODE, &["final blank"]);
        zk.ok(&format!("rm {options} /app/gone"));
    }

    zk.run("rm /app/*").fails(exit::NO_NODE, &["* is not a wildcard"]);
    assert!(server.get("/app/db").is_some());
    zk.ok("create /app/*");
    zk.ok("rm -f /app/*");
}
