//! The slips that `zk` refuses, each beside the similar lines that must keep working.

use crate::prelude::*;

/// The nodes that exist before each line. All have the data `keep`.
const TREE: &[&str] = &[
    "/a",
    "/app",
    "/app/db",
    "/app/tmp",
    "/b",
    "/config",
    "/old config",
    "/n",
    "/n/&&",
    "/n/<config",
    "/n/<default>",
    "/n/C#",
    "/n/C:\\dir\\",
    "/n/R&D",
    "/n/a;b",
    "/n/end;",
    "/n/eu|web",
    "/n/serverUri=h:1;version=3;sequence=1",
];

/// The files in the working directory.
const FILES: &[&str] = &["a+b.json", "conf/c.xml", "config", "new.json"];

/// The data of each node, by path.
type Nodes = BTreeMap<String, String>;

fn initial_nodes() -> Nodes {
    TREE.iter().map(|path| (path.to_string(), "keep".into())).collect()
}

fn initial_nodes_without(deleted: &[&str]) -> Nodes {
    let mut nodes = initial_nodes();
    for path in deleted {
        nodes.remove(*path).unwrap();
    }
    nodes
}

/// Runs `zk` on a new tree, and returns the nodes afterwards. Single blanks separate `arguments`.
fn run(arguments: &str, input: &str) -> (Outcome, Nodes) {
    let (server, zk) = in_memory();
    let entries: Vec<_> = TREE.iter().map(|path| json!({ "path": path, "data": "keep" })).collect();
    zk.run_with_stdin("import /", json!(entries).to_string()).ok();
    let folder = temp_folder(&format!("slips-{:?}", thread::current().id()));
    fs::create_dir_all(folder.join("conf")).unwrap();
    for name in FILES {
        fs::write(folder.join(name), "file").unwrap();
    }
    fs::write(folder.join("input"), input).unwrap();
    println!("{input}");

    let mut command = zk.command(&arguments.split(' ').collect::<Vec<_>>());
    command.current_dir(&folder).stdin(fs::File::open(folder.join("input")).unwrap());
    let outcome = Outcome::of(command.output().unwrap());

    let is_users = |node: &NodeInfo| node.path != "/" && !node.path.starts_with("/zookeeper");
    let text = |node: &NodeInfo| String::from_utf8(node.data.as_deref().unwrap_or(b"null").to_vec()).unwrap();
    (outcome, server.dump("/").into_iter().filter(is_users).map(|node| (node.path.clone(), text(&node))).collect())
}

#[track_caller]
fn assert_refused(arguments: &str, input: &str, message: &str) {
    let (outcome, nodes) = run(arguments, input);
    assert_eq!(nodes, initial_nodes(), "{outcome}");
    outcome.fails(exit::USAGE, &[message]);
}

#[track_caller]
fn assert_deletes(arguments: &str, input: &str, code: i32, deleted: &[&str]) {
    let (outcome, nodes) = run(arguments, input);
    assert_eq!((outcome.code, nodes), (Some(code), initial_nodes_without(deleted)), "{outcome}");
}

#[test]
fn rm_in_the_shell_takes_one_path() {
    for line in [
        "rm -r /app/tmp; ls /app",
        "rm -r /a;ls /b",
        "rm -r /a && ls /b",
        "rm -r /a | tee /b",
        "rm -r /a > config",
        "rm -r old\\ config",
        "rm -r /app /typo",
        "rm -r a b\\\n  --dry-run",
        "zk rm -f /a /b",
    ] {
        assert_refused("shell", line, "rm takes one path");
    }
}

#[test]
fn rm_deletes_names_with_the_operators_of_sh() {
    for path in ["/n/&&", "/n/end;", "/n/C:\\dir\\", "/n/<default>", "/n/serverUri=h:1;version=3;sequence=1"] {
        assert_deletes("shell", &format!("rm {path} # then; ls /b"), 0, &[path]);
    }
    // The system's shell has already handled its own syntax.
    assert_deletes("rm -f /gone; /a", "", 0, &["/a"]);
}

#[test]
fn data_that_is_meant_as_a_redirection_is_refused() {
    const MESSAGE: &str = "redirect nothing here";
    let absolute = format!("set /a <{}", temp_file("redirected", b"file"));
    for line in [
        "set /a <new.json",
        "set /a <config",
        "set /a <a+b.json",
        "create /c <conf/c.xml",
        &absolute,
        "set /a <<EOF",
        "set /a <<-EOF",
        "set /a <<END_JSON",
        "set /a <<<text",
        "set --version 0 /a <new.json",
    ] {
        assert_refused("shell", line, MESSAGE);
        assert_refused("multi", &format!("delete /b\n{line}"), MESSAGE);
    }
    for line in [
        "set -v 0 /a <new.json",
        "set /a <new.json 0",
        "create /c <new.json world:anyone:r",
        "zk set --max-size 2M --create /c <new.json",
    ] {
        assert_refused("shell", line, MESSAGE);
    }
}

#[test]
fn data_that_only_resembles_a_redirection_is_stored() {
    let unquoted = r"<a/> <a>b.c</a> </a> <none> <<a>> < << > <5 <=1.2 <v2.x <WARN <conf <typo.json </dev/null
        >config >10MB/s a;b a|b a; ; | && jdbc:x://h;a=b; jdbc:x://h?a=1&b=2 C:\dir\ ${x}";
    let quoted = [("'<new.json'", "<new.json"), ("\"<<EOF\"", "<<EOF")];
    let mut script = String::new();
    let mut expected = initial_nodes();
    for (index, (word, data)) in unquoted.split_whitespace().map(|word| (word, word)).chain(quoted).enumerate() {
        script += &format!("create /c{index} {word}\nset /c{index} {word}\n");
        expected.insert(format!("/c{index}"), data.into());
    }

    for command in ["shell", "multi"] {
        let (outcome, nodes) = run(command, &script);

        outcome.ok();
        assert_eq!(nodes, expected);
    }
    // These words are a condition, a path, and an argument from the system's shell.
    assert_eq!(run("shell", "cd /n\nfind --data <config\nset <config 1").1["/n/<config"], "1");
    assert_eq!(run("set /a <config", "").1["/a"], "<config");
}

#[test]
fn a_line_that_sh_would_continue_is_refused_and_stops_the_script() {
    const MESSAGE: &str = r"line 1: a final \ continues no line";
    for script in [
        "rm -r /app \\\n  --dry-run",
        "rm -r /app \\ \r\n  --dry-run\r\n",
        "zk rm -r /app \\ # first look\n  --dry-run",
        "rm -r /app \\",
        "\\\nrm /a",
        "set /a new \\\n  --version 7",
        // The second lines are commands of the shell too.
        "lock /l -- \\\n  rm /a",
        "lock /l -- env A=\"b\" \\\n  rm /a",
        // The backslash is in the place of data, or of an option's value.
        "set /a \\\n  rm /a",
        "set /a --version \\\n  rm /a",
        "set /a -f \\\n  rm /a",
    ] {
        assert_refused("shell", script, MESSAGE);
        assert_refused("shell -k", script, MESSAGE);
    }
    assert_refused("multi", "delete /a \\\n  --version 7", MESSAGE);

    let (outcome, _) = run("shell", "rm -r /app --auth digest:u:hunter2 \\\n  --dry-run");

    assert!(!outcome.stderr.contains("hunter2"), "{outcome}");
    outcome.fails(exit::USAGE, &[MESSAGE]);
}

#[test]
fn a_backslash_that_is_quoted_inside_a_line_or_in_a_comment_continues_no_line() {
    for (line, data) in [
        (r"set /a '\'", r"\"),
        (r"set /a \ --version 0", r"\"),
        (r"set /a \\", r"\\"),
        (r"set /a C:\dir\", r"C:\dir\"),
        (r"set /a 'x \ y'", r"x \ y"),
        (r"set /a new # see \", "new"),
        (r"rm -f '\'", "keep"),
        (r"get /missing # see \", "keep"),
    ] {
        let (outcome, nodes) = run("shell -k", &format!("{line}\nrm /b"));

        let mut expected = initial_nodes_without(&["/b"]);
        expected.insert("/a".into(), data.into());
        assert_eq!(nodes, expected, "{outcome}");
    }
}

#[test]
fn a_relative_path_among_several_arguments_of_rm_refuses_them_all() {
    for arguments in ["rm -rf /app old", "rm -f /a old /b", "rm old /a", "rm -rn /a old", "rm -rf /a .", "rm - old"] {
        assert_refused(arguments, "/b", "nothing was changed");
    }
    assert_refused("rm /a 3", "", "--version");

    assert_deletes("rm /a -", "/b", 0, &["/a", "/b"]);
    // Lines of standard input and empty arguments fail alone.
    assert_deletes("rm -", "x\n/a", exit::USAGE, &["/a"]);
    assert_deletes("rm -rf /a ", "", exit::USAGE, &["/a"]);
}

#[test]
fn rm_takes_trees_only_as_arguments() {
    assert_refused("rm -rf -", "/app", "-r does not take \"-\"");
    assert_deletes("rm -r /a /gone", "", exit::NO_NODE, &["/a"]);
    // A search without matches is no error.
    assert_deletes("rm -f -", "", 0, &[]);
}

#[test]
fn create_refuses_arguments_that_would_become_its_data_by_mistake() {
    assert_refused("create /flag -s staging:2181", "", "write --sequential or --servers");
    for command in ["create", "set --create"] {
        assert_refused(&format!("{command} /c --acl world:anyone:r auth::cdrwa"), "", "only with commas");
    }
    assert_eq!(run("create /c --acl world:anyone:r -", "auth::cdrwa").1["/c"], "auth::cdrwa");
}

#[test]
fn an_imported_entry_changes_the_data_only_if_it_has_any() {
    // Each row has a file, and the data of one node afterwards.
    for (file, path, data) in [
        (r#"[{"path":"/db","acl":["world:anyone:cdrwa","ip:127.0.0.1:r"]}]"#, "/app/db", "keep"),
        (r#"[{"path":"/","counter":9}]"#, "/app", "keep"),
        (r#"[{"path":"/"},{"path":"/c","data":"x"}]"#, "/app/c", "x"),
        (r#"[{"path":"/db","data":"x"},{"path":"/db"}]"#, "/app/db", "x"),
        (r#"[{"path":"/new"}]"#, "/app/new", "null"),
        (r#"[{"path":"/db","data":null}]"#, "/app/db", "null"),
        (r#"[{"path":"/db","data":""}]"#, "/app/db", ""),
        (r#"[{"path":"/db","base64":""}]"#, "/app/db", ""),
        (r#"[{"h":{"path":"/db","data":null},"t":[]}]"#, "/app/db", "null"),
    ] {
        let (outcome, nodes) = run("import --overwrite /app", file);

        let mut expected = initial_nodes();
        expected.insert(path.into(), data.into());
        assert_eq!((outcome.code, nodes), (Some(0), expected), "{outcome}");
    }
    run("import /app", r#"[{"path":"/db"}]"#).0.fails(exit::CONFLICT, &["node exists"]);
}

#[test]
fn an_imported_entry_without_data_still_sets_its_acl() {
    on_each_server("import-acl-only", |zk| {
        zk.ok("create /db keep");
        let file = r#"[{"path":"/","acl":["world:anyone:rwa"]}]"#;
        let planned = "~ /db acl world:anyone:cdrwa -> world:anyone:rwa\n";

        zk.run_with_stdin("import -n --overwrite /db", file).exits_with(0, planned, &["keep their data"]);
        zk.run_with_stdin("import --overwrite /db", file).warns(&["keep their data"]);

        assert_eq!(zk.ok("get /db"), "keep");
        assert_eq!(zk.ok("acl get /db"), "world:anyone:rwa\n");
    });
}
