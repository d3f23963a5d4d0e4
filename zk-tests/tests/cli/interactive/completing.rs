//! Completion by Tab: in other shells, and in the shell of `zk`. A test types lines on a terminal.

use std::env;

use crate::prelude::*;

/// Returns a shell that finds `zk`, uses English, and ignores the user's settings.
fn shell(zk: &Zk, program: &str) -> Command {
    let mut command = zk.shell(program);
    command.env("LC_ALL", "C.UTF-8");
    command
}

fn create_nodes(zk: &Zk) {
    for line in ["create /app", "create /app/config wanted", "create /app/confirm", "create /app/other"] {
        zk.ok(line);
    }
    zk.run_words(&["create", "/app/two words", "quoted"]).ok();
}

#[test]
fn bash_and_zsh_complete_nodes_options_and_commands() {
    if skip::without_program("script") {
        return;
    }
    let (_server, zk) = in_memory();
    create_nodes(&zk);
    for (program, setup) in [
        ("bash --norc -i", "source <(zk completion bash)"),
        ("zsh -f -i", "autoload -U compinit; compinit -u -D; source <(zk completion zsh)"),
    ] {
        let words = program.split_whitespace().collect::<Vec<_>>();
        if skip::without_program(words[0]) {
            continue;
        }
        let mut command = shell(&zk, words[0]);
        command.args(&words[1..]);
        for (line, data) in [
            // A node with children stays open for more, and one without is complete.
            ("zk get /ap\tconfig\t", "wanted"),
            ("zk ge\t/app/tw\t", "quoted"),
            ("zk get '/app/config\t", "wanted"),
            ("zk --serv\t$ZK_SERVERS/app get /config\t", "wanted"),
        ] {
            let file = file("completed", b"");

            let shown = typed(&command, &format!("{setup}\n{line}>| {file}\nexit\n"));

            assert_eq!(fs::read_to_string(&file).unwrap(), data, "{program}: {line:?}\n{shown}");
        }
    }
}

#[test]
fn fish_completes_nodes_options_and_commands() {
    if skip::without_program("fish") {
        return;
    }
    let (_server, zk) = in_memory();
    create_nodes(&zk);
    for (line, expected) in [
        ("zk get /ap", "/app/\n"),
        ("zk get /app/con", "/app/config\n/app/confirm\n"),
        ("zk mirr", "mirror\t"),
        ("zk rm --no-pres", "--no-preserve-root\t"),
    ] {
        let mut command = shell(&zk, "fish");
        let script = format!("zk completion fish | source; complete -C '{line}'");
        let output = command.args(["--no-config", "-c", &script]).output().expect("fish, from .ci/install shells");

        let found = String::from_utf8(output.stdout).unwrap();
        assert!(found.starts_with(expected), "{line}: {found:?}");
    }
}

#[test]
fn the_shell_of_zk_completes_and_keeps_its_history() {
    if skip::without_program("script") {
        return;
    }
    let (_server, zk) = in_memory();
    create_nodes(&zk);
    let home = env::temp_dir().join(format!("zk-home-{}", std::process::id()));
    let mut command = shell(&zk, crate::program());
    command.arg("shell").env("XDG_STATE_HOME", &home).env("TERM", "xterm");

    let lines = [
        "ge\t/ap\tconfig",
        "cd ap\t",
        "set config\tone",
        "set tw\ttwo",
        "set ../app/ot\tthree",
        "acl s\tother digest:bob:fvtaJ0hPgm0K1S2mCOcQkMxB1yQ=:r world:anyone:ca",
        "zk digest bob:secret",
        "rm --recu\tconfirm",
        "exit",
    ];
    let shown = typed(&command, &format!("{}\n", lines.join("\n")));

    assert!(shown.contains("wanted") && shown.contains("/app> "), "{shown}");
    assert_eq!(zk.ok("get /app/config"), "one", "{shown}");
    assert_eq!(zk.run_words(&["get", "/app/two words"]).ok(), "two", "{shown}");
    zk.run("get /app/other").fails(5, &[]);
    zk.run("get /app/confirm").fails(3, &[]);
    let history = fs::read_to_string(home.join("zk/history")).unwrap();
    assert!(history.contains("set 'two words' two\n") && !history.contains("secret"), "{history}");
    fs::remove_dir_all(home).unwrap();
}

#[test]
fn there_are_scripts_for_these_shells_alone() {
    Zk::without_server().run("completion tcsh").fails(2, &["bash", "zsh", "fish"]);
}
