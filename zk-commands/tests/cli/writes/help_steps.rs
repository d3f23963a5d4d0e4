//! The commands with which the help moves and backs up an ensemble, run as they are printed.

use super::*;
use crate::server_files::empty_folder;

/// Returns the line of a command's help that begins with `start`, without a step's number.
#[track_caller]
fn help_line(command: &str, start: &str) -> String {
    let help = Zk::without_server().ok(&format!("help {command}"));
    let line = help.lines().find(|line| line.trim_start().starts_with(start)).expect(&help);
    line[line.find("zk ").unwrap()..].to_owned()
}

fn run_step_of_move(number: u8, old: &Zk, new: &Zk) -> Outcome {
    let line = help_line("mirror", &format!("{number}. "));
    assert!(!line.contains("--follow"), "a forgotten mirror would undo the programs' writes: {line}");
    old.run_in_bash(&line.replace("OLD", old.servers()).replace("NEW", new.servers()))
}

#[test]
fn a_move_copies_the_last_changes_and_leaves_nothing_running() {
    let [(_source, old), (target, new)] = [in_memory(), in_memory()];
    old.run_with_stdin("shell", "create -p /app/early\nquota /app --nodes 9").ok();

    run_step_of_move(1, &old, &new).warns(&["2 nodes created"]);
    old.run_with_stdin("shell", "rm /app/early\ncreate /app/late").ok();
    run_step_of_move(3, &old, &new).warns(&["1 deleted"]);

    assert_eq!(target.sessions(), []);
    assert_eq!(new.ok("ls /app"), "late\n");
    assert_eq!(new.ok("quota /app"), old.ok("quota /app"));
}

#[test]
fn a_move_stops_if_another_program_uses_the_target() {
    let [(_source, old), (_target, new)] = [in_memory(), in_memory()];
    old.ok("create /app");
    new.ok("create /other");

    let outcome = run_step_of_move(1, &old, &new);

    assert!(outcome.code != Some(0) && outcome.stderr.contains("only the target has /other"), "{outcome}");
    assert_eq!(new.ok("ls /"), "other\nzookeeper\n");
}

#[test]
fn the_help_of_follow_warns_of_writes_to_the_target() {
    let help = Vec::from_iter(Zk::without_server().ok("mirror -h").split_whitespace()).join(" ");

    assert!(help.contains("It stops once a program has written to TO"), "{help}");
}

#[test]
fn a_failed_export_does_not_replace_the_backup() {
    let (_server, zk) = in_memory();
    zk.ok(&format!("{AUTH_AS_BOB} create /secret --acl auth::cdrwa"));
    let folder = empty_folder("help-backup");
    let back_up = format!("cd '{}' && {}", folder.display(), help_line("export", "zk export / "));
    zk.run_in_bash(&format!("export ZK_AUTH=digest:bob:pw; {back_up}")).ok();

    zk.run_in_bash(&back_up).fails(exit::NO_AUTH, &["/secret"]);

    assert!(fs::read_to_string(folder.join("backup.json")).unwrap().contains("/secret"));
}
