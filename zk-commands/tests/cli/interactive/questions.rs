//! Confirmation prompts on a terminal: when `zk` asks, and what happens without an answer.

use super::terminal_shell::TerminalShell;
use crate::prelude::*;

const CTRL_D: &str = "\x04";
const CTRL_Z: &str = "\x1a";

const OPEN: &str = "world:anyone:cdrwa";
/// Lacks `ADMIN`, so the caller cannot change the ACL back. It grants nothing beyond `OPEN`.
const READ_ONLY: &str = "world:anyone:r";

/// Returns a server with `/open`, and with `/protected`, whose ACL grants only `ADMIN`.
fn with_open_and_protected_node() -> (TestServer, Zk) {
    let (server, zk) = in_memory();
    zk.ok("create /open");
    zk.ok("create /protected --acl ip:127.0.0.1:a");
    (server, zk)
}

fn acl_of(server: &TestServer, path: &str) -> String {
    server.node(path).unwrap().acl[0].to_string()
}

#[test]
fn a_question_without_an_answer_aborts() {
    if without_terminal() {
        return;
    }
    let (server, zk) = with_open_and_protected_node();
    let before = server.dump("/");
    let lines = [
        // The caller cannot undo this.
        format!("acl set /open {READ_ONLY}"),
        // This opens a protected node to all clients.
        format!("acl set /protected {OPEN}"),
        // A trailing slash may come from `/protected/$NAME` with an empty variable.
        "rm -r /protected/".into(),
    ];

    // Each case waits for the timeout, so start them all at once, and the background case too.
    let background_case = thread::spawn(assert_background_command_aborts);
    let start = |line| Running::of(terminal_command(&format!("{} -s {} {line}", crate::zk_binary(), zk.servers())));
    let asking: Vec<_> = lines.iter().map(start).collect();

    for (mut asking, line) in asking.into_iter().zip(&lines) {
        let shown = std::io::read_to_string(asking.stdout.take().unwrap()).unwrap();
        assert!(shown.contains("[y/N] (no in 30 s)"), "{line}: {shown}");
        assert_eq!(asking.wait_for_exit().status.code(), Some(exit::USAGE), "{line}: {shown}");
    }
    assert_eq!(server.dump("/"), before);
    background_case.join().unwrap();
}

/// timeout(1) runs `zk` in a background process group, where it cannot read the typed line. It must
/// not be stopped by the attempt.
fn assert_background_command_aborts() {
    let (server, zk) = in_memory();
    zk.ok("create /answered");
    let mut in_background = zk.external_command("sh");
    // 50 s outlasts the prompt, so `zk` exits by itself, with `exit::USAGE` (2).
    in_background.args(["-c", &format!("timeout 50 zk acl set /answered {READ_ONLY}; echo exit $?")]);

    let shown = type_into(&in_background, "n\n");

    assert!(shown.contains("in the background") && shown.contains("exit 2"), "{shown}");
    assert_eq!(acl_of(&server, "/answered"), OPEN);
}

/// A test case: how the user starts `zk acl set` with `READ_ONLY`, and reacts to its prompt.
struct Dialogue {
    /// What the user types into bash. `COMMAND` stands for that `zk acl set` command.
    line: &'static str,
    /// Whether the user presses Ctrl-Z at the prompt, and then resumes with `fg`.
    is_suspended: bool,
    answer: &'static str,
    must_set_acl: bool,
}

/// The user types the command at the bash prompt, and gives no answer.
const AT_BASH_PROMPT: Dialogue = Dialogue { line: "COMMAND", is_suspended: false, answer: "", must_set_acl: false };
/// The command runs in a script. `exit $?` keeps bash from replacing itself with `zk`.
const IN_SCRIPT: Dialogue = Dialogue { line: "bash -c 'COMMAND; exit $?'", ..AT_BASH_PROMPT };

impl Dialogue {
    /// Plays the dialogue in a bash whose prompt is `ready:`, and checks the resulting ACL.
    fn check(&self) {
        let (server, zk) = with_open_and_protected_node();
        let line = self.line.replace("COMMAND", &format!("zk acl set /open {READ_ONLY}"));
        let mut shell = TerminalShell::bash(&zk);

        shell.press(&format!("{line}\n"));
        shell.wait_for("Go on? [y/N]");
        if self.is_suspended {
            shell.press(CTRL_Z);
            shell.wait_for("ready:");
            shell.press("fg\n");
            // `fg` prints the command that it resumes.
            shell.wait_for("zk acl set");
        }
        shell.press(self.answer);

        if !self.must_set_acl {
            shell.wait_for("--yes confirms it");
        }
        shell.wait_for("ready:");
        let expected = if self.must_set_acl { READ_ONLY } else { OPEN };
        assert_eq!(acl_of(&server, "/open"), expected, "{line}, answer {:?}", self.answer);
        // Bash exits with the status of its last command, and `shell.exit()` expects 0.
        shell.press("true\n");
        shell.exit();
    }
}

#[test]
fn every_answer_but_y_aborts() {
    if without_terminal() {
        return;
    }
    for dialogue in [
        Dialogue { answer: "y\n", must_set_acl: true, ..AT_BASH_PROMPT },
        Dialogue { answer: "y\n", is_suspended: true, must_set_acl: true, ..AT_BASH_PROMPT },
        Dialogue { answer: "n\n", ..AT_BASH_PROMPT },
        Dialogue { answer: "\n", ..AT_BASH_PROMPT },
        Dialogue { answer: "zk ls /\n", ..AT_BASH_PROMPT },
        Dialogue { answer: "\n", line: "COMMAND 2>&1 | cat", ..AT_BASH_PROMPT },
        Dialogue { answer: "\n", ..IN_SCRIPT },
        Dialogue { answer: "y\n", must_set_acl: true, ..IN_SCRIPT },
    ] {
        dialogue.check();
    }
}

#[test]
fn ctrl_d_aborts() {
    if without_terminal() {
        return;
    }
    let (server, zk) = with_open_and_protected_node();

    let shown = type_into(&zk.command(&["acl", "set", "/open", READ_ONLY]), CTRL_D);

    assert!(shown.contains("Go on?") && shown.contains("not confirmed"), "{shown}");
    assert_eq!(acl_of(&server, "/open"), OPEN);
}

/// The prompt must appear on the terminal, and the warning must also reach the redirected stderr.
#[test]
fn the_prompt_appears_although_stderr_is_redirected() {
    struct Case {
        stdin_redirect: &'static str,
        answer: &'static str,
        acl: &'static str,
    }
    if without_terminal() {
        return;
    }
    let (server, zk) = with_open_and_protected_node();
    let log = temp_file("asked.log", b"");
    for Case { stdin_redirect, answer, acl } in [
        Case { stdin_redirect: "", answer: "n\n", acl: OPEN },
        // `zk` normally writes the prompt to stdin's terminal descriptor. This redirect makes that
        // read-only, so `zk` must open `/dev/tty` itself.
        Case { stdin_redirect: "</dev/tty", answer: "\n", acl: OPEN },
        Case { stdin_redirect: "", answer: "y\n", acl: READ_ONLY },
    ] {
        let mut command = zk.external_command("sh");
        command.args(["-c", &format!("zk acl set /open {READ_ONLY} {stdin_redirect} >{log} 2>&1")]);

        let shown = type_into(&command, answer);

        assert!(shown.contains("Go on?"), "{shown}");
        assert!(fs::read_to_string(&log).unwrap().contains("need to undo it"));
        assert_eq!(acl_of(&server, "/open"), acl);
    }
}

#[test]
fn the_yes_option_skips_prompts_but_still_warns_and_refuses_a_trailing_slash() {
    if without_terminal() {
        return;
    }
    let (server, zk) = with_open_and_protected_node();

    let set = zk.on_terminal(&format!("acl set --yes /protected {OPEN}"));
    // `--yes` does not confirm a trailing slash, which an empty variable may have left. `zk`
    // refuses the command without asking.
    let removed = zk.on_terminal("--yes rm -r /open/");
    let in_shell = type_into(&zk.command(&["--yes", "shell"]), &format!("acl set /open {READ_ONLY}\nexit\n"));

    assert!(
        set.stdout_text().contains("warning: /protected is protected") && !set.stdout_text().contains("Go on?"),
        "{set}"
    );
    assert_eq!(acl_of(&server, "/protected"), OPEN);
    assert!(removed.code == Some(exit::USAGE) && !removed.stdout_text().contains("Go on?"), "{removed}");
    assert!(in_shell.contains("warning: ") && !in_shell.contains("Go on?"), "{in_shell}");
    assert_eq!(acl_of(&server, "/open"), READ_ONLY);
}

#[test]
fn a_declined_final_slash_gets_no_advice_for_scripts() {
    if without_terminal() {
        return;
    }
    let (server, zk) = with_open_and_protected_node();

    let shown = type_into(&zk.command(&["rm", "-r", "/open/"]), "n\n");

    assert!(shown.contains("not confirmed; nothing was changed") && !shown.contains("script"), "{shown}");
    assert!(server.get("/open").is_some());
}
