//! Tab completion in bash, zsh, fish and `zk shell`. In the typed lines, `\t` is the Tab key.

use std::env;

use crate::prelude::*;

/// Returns a shell that finds `zk`, uses English, and ignores the user's settings.
fn shell(zk: &Zk, program: &str) -> Command {
    let mut command = zk.external_command(program);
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
    if without_terminal() {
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
            // Completion appends a slash to a node with children, and ends the word after a leaf.
            ("zk get /ap\tconfig\t", "wanted"),
            ("zk ge\t/app/tw\t", "quoted"),
            ("zk get '/app/config\t", "wanted"),
            ("zk --serv\t$ZK_SERVERS/app get /config\t", "wanted"),
        ] {
            let type_line = || {
                let file = temp_file("completed", b"");
                // `>|` overwrites the file even if the shell has `noclobber` set.
                let shown = type_into(&command, &format!("{setup}\n{line}>| {file}\nexit\n"));
                (fs::read_to_string(&file).unwrap(), shown)
            };

            let (printed, shown) = retry_completion(type_line, |(printed, _)| printed == data);

            assert_eq!(printed, data, "{program}: {line:?}\n{shown}");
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
        // In fish's output, a tab separates a candidate from its description.
        ("zk mirr", "mirror\t"),
        ("zk rm --no-pres", "--no-preserve-root\t"),
    ] {
        let mut command = shell(&zk, "fish");
        let script = format!("zk completion fish | source; complete -C '{line}'");
        command.args(["--no-config", "-c", &script]);
        let complete = || String::from_utf8(command.output().expect("fish, from .ci/install shells").stdout).unwrap();

        let found = retry_completion(complete, |found| !found.is_empty());

        assert!(found.starts_with(expected), "{line}: {found:?}");
    }
}

#[test]
fn the_shell_of_zk_completes_and_keeps_its_history() {
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    create_nodes(&zk);
    let home = env::temp_dir().join(format!("zk-home-{}", std::process::id()));
    let mut command = shell(&zk, crate::zk_binary());
    command.arg("shell").env("XDG_STATE_HOME", &home).env("TERM", "xterm");

    let lines = [
        // Becomes `get /app/config`, which prints `wanted`.
        "ge\t/ap\tconfig",
        // Changes the prompt to `/app> `. The following paths are relative to that node.
        "cd ap\t",
        "set config\tone",
        "set tw\ttwo",
        "set ../app/ot\tthree",
        // Becomes `acl set other …`. Only bob may then read the node, so `get` fails below.
        "acl s\tother digest:bob:fvtaJ0hPgm0K1S2mCOcQkMxB1yQ=:r world:anyone:ca",
        // This line contains a password, so it must stay out of the history.
        "zk digest bob:secret",
        // Becomes `rm --recursive confirm`.
        "rm --recu\tconfirm",
        "exit",
    ];
    let shown = type_into(&command, &format!("{}\n", lines.join("\n")));

    assert!(shown.contains("wanted") && shown.contains("/app> "), "{shown}");
    assert_eq!(zk.ok("get /app/config"), "one", "{shown}");
    assert_eq!(zk.run_words(&["get", "/app/two words"]).ok(), "two", "{shown}");
    zk.run("get /app/other").fails(exit::NO_AUTH, &[]);
    zk.run("get /app/confirm").fails(exit::NO_NODE, &[]);
    let history = fs::read_to_string(home.join("zk/history")).unwrap();
    assert!(history.contains("set 'two words' two\n") && !history.contains("secret"), "{history}");
    fs::remove_dir_all(home).unwrap();
}

#[test]
fn an_unsupported_shell_is_refused() {
    Zk::without_server().run("completion tcsh").fails(exit::USAGE, &["bash", "zsh", "fish"]);
}

/// Creates nodes whose names a shell would expand or execute unless they are quoted. Name N is the
/// only child of `/N`, and has the data N, so `zk get` prints N if the completion is right.
///
/// Returns texts to type before the Tab, each with the N that it must complete to.
fn create_names_that_need_quoting(zk: &Zk) -> Vec<(String, usize)> {
    let names = ["$(echo x)", "`echo x`", "\";echo x;\"", "';echo x;'", "!!;x", "a\\b *", "h:1=ü@x"];
    let mut prefixes = Vec::new();
    for (number, name) in names.iter().enumerate() {
        zk.run_words(&["create", "-p", &format!("/{number}/{name}"), &number.to_string()]).ok();
        prefixes.extend(["", "\"", "'"].map(|quote| (format!("{quote}/{number}/"), number)));
    }
    // These prefixes already contain special characters: `:`, `=` and `@`, at which bash splits
    // words, and characters that the user has escaped.
    let partly_typed =
        [("/6/h:", 6), ("/6/h:1", 6), ("/6/h:1=ü@", 6), ("'/6/h:", 6), (r"/0/\$\(echo\ ", 0), (r#""/5/a\\b "#, 5)];
    prefixes.extend(partly_typed.map(|(word, number)| (word.to_owned(), number)));
    prefixes
}

#[test]
fn each_shell_inserts_any_name_as_text() {
    struct Shell {
        program: &'static str,
        options: &'static str,
        setup: &'static str,
    }
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    let prefixes = create_names_that_need_quoting(&zk);
    for Shell { program, options, setup } in [
        Shell { program: "bash", options: "--norc", setup: "source <(zk completion bash)" },
        Shell {
            program: "zsh",
            options: "-f",
            setup: "autoload -U compinit; compinit -u -D; source <(zk completion zsh)",
        },
        Shell { program: "fish", options: "--no-config", setup: "zk completion fish | source" },
    ] {
        if skip::without_program(program) {
            continue;
        }
        let mut prefixes = prefixes.clone();
        // For bash, also open a quote in the middle of the word.
        if program == "bash" {
            prefixes.extend([("/3/'".into(), 3), ("/4/\"".into(), 4)]);
        }
        let mut command = shell(&zk, program);
        command.args([options, "-i"]).env("HISTFILE", "/dev/null");
        let type_lines = || {
            let file = temp_file("any-name", b"");
            let input: String = prefixes.iter().map(|(word, _)| format!("zk get {word}\t >> {file}\n")).collect();
            let shown = type_into(&command, &format!("{setup}\n{input}exit\n"));
            (fs::read_to_string(&file).unwrap(), shown)
        };
        let expected: String = prefixes.iter().map(|(_, number)| number.to_string()).collect();

        let (printed, shown) = retry_completion(type_lines, |(printed, _)| *printed == expected);

        assert_eq!(printed, expected, "{program}: {shown}");
    }
}

#[test]
fn a_script_that_names_no_quoting_gets_no_paths() {
    let (_server, zk) = in_memory();
    zk.run_with_stdin("multi", "create /a$(x)\ncreate '/a b'").ok();
    let line = "zk get \"/a";

    // Without `--literal` or `--replacing`, the script may not escape `$(x)`, and the shell would
    // execute it.
    let complete = || zk.run_words(&["complete", "--", line]);
    assert_eq!(retry_completion(complete, |outcome| outcome.code != Some(exit::CONNECTION)).ok(), "");
    assert_eq!(zk.complete(line).ok(), "/a b\n/a$(x)\n");
}
