//! Runs the commands of `docs/backups.md` on real servers.

use zk_testing::ensemble::{Builder, Ensemble, Server};

use super::{
    busy_server::{copies_that_lose_an_acl, copy_that_needs_a_current_server},
    check::start_from,
};
use crate::{
    prelude::*,
    server_files::{empty_folder, run_offline},
};

const RUNBOOK: &str = include_str!("../../../../docs/backups.md");
const TIME_LIMIT: Duration = Duration::from_mins(2);
/// A `dataLogDir`, relative to the server's own folder.
const LOG_DIR: &str = "./transactions";

/// The runbook's `sh` code blocks, in order. A variant's discriminant is the index of its block.
#[derive(Clone, Copy)]
pub(super) enum RunbookStep {
    BackUp,
    CreateFolders,
    ReplaceData,
    PrintEpochs,
    WriteEpochs,
    EmptyServer,
}

impl RunbookStep {
    /// Runs the commands for a server. `variables` may override its `SERVER` and `LOG_DIR`.
    pub(super) fn run(self, server: &Server, variables: &[(&str, &str)]) -> String {
        let outcome = self.try_run(server, variables);
        assert_eq!(outcome.code, Some(0), "{outcome}");
        outcome.stdout_text().to_string()
    }

    pub(super) fn try_run(self, server: &Server, variables: &[(&str, &str)]) -> Outcome {
        let blocks: Vec<_> = RUNBOOK.split("```").filter_map(|block| block.strip_prefix("sh\n")).collect();
        assert_eq!(blocks.len(), Self::EmptyServer as usize + 1, "each block needs a step");
        let mut shell = Zk::on(server.connect_string()).external_command("sh");
        // Without `-e`, as when an operator pastes the block into a shell.
        shell.args(["-uc", blocks[self as usize]]);
        shell.env("SERVER", server.connect_string());
        shell.env("DATA_DIR", server.data_directory()).env("LOG_DIR", log_dir(server));
        // Some steps move the old files to this folder. The space tests the page's quoting.
        shell.env("OLD", empty_folder(&format!("old-{}", server.port())).join("old files"));
        Outcome::of(shell.envs(variables.iter().copied()).output().unwrap())
    }
}

fn log_dir(server: &Server) -> PathBuf {
    server.data_directory().with_file_name(LOG_DIR)
}

fn stop(ensemble: &Ensemble) {
    ensemble.servers().iter().for_each(|server| server.stop().unwrap());
}

fn start(ensemble: &Ensemble, members: &[usize]) {
    ensemble.start_again(members).unwrap();
    ensemble.servers().iter().for_each(|server| server.wait_ready(TIME_LIMIT).unwrap());
}

fn replace_disk(ensemble: &Ensemble, member: usize) {
    let server = ensemble.server(member);
    fs::remove_dir_all(server.data_directory()).unwrap();
    fs::remove_dir_all(log_dir(server)).unwrap();
    RunbookStep::CreateFolders.run(server, &[("ID", &(member + 1).to_string())]);
}

/// Wipes the first `lost_disks` servers, and restores the stopped ensemble from `backup` with steps
/// 2 to 5 of the runbook. `zxid` is the last transaction of the backup.
fn restore(ensemble: &Ensemble, backup: &str, zxid: &str, lost_disks: usize) {
    (0..lost_disks).for_each(|member| replace_disk(ensemble, member));
    let survivors = &ensemble.servers()[lost_disks..];
    restore_servers(ensemble.servers(), backup, zxid, highest_epoch(survivors));
}

fn highest_epoch(servers: &[Server]) -> u64 {
    let printed: String = servers.iter().map(|server| RunbookStep::PrintEpochs.run(server, &[])).collect();
    printed.lines().map(|line| line.parse().unwrap()).max().unwrap_or(0)
}

/// Runs steps 3 and 5, and returns the epoch that the operator has to record.
fn restore_servers(servers: &[Server], backup: &str, zxid: &str, highest_epoch: u64) -> u64 {
    let mut printed = String::new();
    for server in servers {
        RunbookStep::ReplaceData.run(server, &[("BACKUP", backup)]);
        // The restored ensemble must start with a higher epoch than any that it has used. Otherwise
        // it would reuse zxids, and with them fencing tokens.
        printed = RunbookStep::WriteEpochs.run(server, &[("HIGHEST", &highest_epoch.to_string()), ("ZXID", zxid)]);
    }
    printed.lines().find_map(|line| line.strip_prefix("epoch ")).unwrap().parse().unwrap()
}

/// Returns the folder of a new backup, and its last transaction.
fn back_up(server: &Server, name: &str) -> (String, String) {
    let backup = format!("{}/the backup", empty_folder(name).display());
    let summary = RunbookStep::BackUp.run(server, &[("BACKUP", &backup)]);
    let zxid = summary.lines().find_map(|line| line.strip_prefix("zxid ")).unwrap();
    (backup, zxid.to_owned())
}

fn builder() -> Builder {
    // `preAllocSize` is in KiB. By default, each transaction log would take 64 MiB.
    Builder::new().property("dataLogDir", LOG_DIR).property("preAllocSize", "64")
}

fn fencing_token(zk: &Zk) -> u64 {
    zk.ok("--timeout 60s lock /lock -- printenv ZK_FENCING_TOKEN").trim().parse().unwrap()
}

#[test]
#[ignore = "nightly"]
fn a_restore_brings_back_the_data_and_fencing_tokens_keep_growing() {
    let ensemble = builder().start_ensemble(3).unwrap();
    let zk = Zk::on(ensemble.connect_string());
    zk.ok("create /config");
    zk.ok("set /config good");
    let node = zk.json("get /config");
    let assert_restored = || {
        for server in ensemble.servers() {
            assert_eq!(Zk::on(server.connect_string()).json("get /config"), node);
        }
    };
    for lost_disks in 0..=3 {
        let (backup, zxid) = back_up(ensemble.server(0), "runbook");
        // Start an epoch that is later than that of the backup.
        stop(&ensemble);
        start(&ensemble, &[0, 1, 2]);
        zk.ok("set /config bad");
        let before = fencing_token(&zk);

        stop(&ensemble);
        restore(&ensemble, &backup, &zxid, lost_disks);
        start(&ensemble, &[0, 1, 2]);

        let after = fencing_token(&zk);
        println!("{lost_disks} lost disks: fencing token {before:#x}, then {after:#x}");
        // A token is a zxid, whose upper half is the epoch.
        assert!(after >> 32 > before >> 32);
        assert_restored();
    }

    // A single server that loses disks needs no backup: it gets the data from the leader. After
    // each restart, this write leaves a transaction in its log.
    let server = ensemble.server(0);
    for lost in [vec![server.data_directory()], vec![log_dir(server)], vec![server.data_directory(), log_dir(server)]] {
        Zk::on(server.connect_string()).ok("--timeout 60s create --sequential /write-");
        server.kill().unwrap();
        for folder in lost {
            fs::remove_dir_all(folder).unwrap();
        }
        RunbookStep::CreateFolders.run(server, &[("ID", "1")]);
        RunbookStep::EmptyServer.run(server, &[]);
        start(&ensemble, &[0]);
        assert_restored();
    }
}

#[test]
#[ignore = "nightly"]
fn a_server_that_missed_a_restore_is_reported_and_recovers_when_emptied() {
    let ensemble = builder().property("snapCount", "10").start_ensemble(3).unwrap();
    let zk = Zk::on(ensemble.connect_string());
    let (restored, missed) = (&ensemble.servers()[..2], ensemble.server(2));
    let on_missed = Zk::on(missed.connect_string());
    let trees_differ = || zk.run("--timeout 60s --json doctor").stdout_text().contains("trees-differ");
    zk.ok("create /config good");
    let (backup, zxid) = back_up(ensemble.server(0), "missed");
    // Enough writes for a snapshot, which the server cannot truncate as it does a log.
    on_missed.ok("set /config bad");
    on_missed.run_with_stdin("shell", "create -s /junk-\n".repeat(50)).ok();
    stop(&ensemble);
    restore_servers(restored, &backup, &zxid, highest_epoch(restored));
    ensemble.start_again(&[0, 1]).unwrap();
    start(&ensemble, &[2]);
    assert_eq!(on_missed.ok("get /config"), "bad");
    assert!(trees_differ());

    missed.stop().unwrap();
    RunbookStep::EmptyServer.run(missed, &[]);
    start(&ensemble, &[2]);

    assert_eq!(on_missed.ok("get /config"), "good");
    assert!(!trees_differ());
}

#[test]
#[ignore = "nightly"]
fn the_recorded_epoch_keeps_fencing_tokens_growing_if_all_disks_are_lost_again() {
    let ensemble = builder().start_ensemble(1).unwrap();
    let zk = Zk::on(ensemble.connect_string());
    let (backup, zxid) = back_up(ensemble.server(0), "recorded");
    let mut recorded_epoch = 0;
    let mut previous = fencing_token(&zk);
    for _ in 0..2 {
        stop(&ensemble);
        replace_disk(&ensemble, 0);
        recorded_epoch = restore_servers(ensemble.servers(), &backup, &zxid, recorded_epoch);
        start(&ensemble, &[0]);

        let token = fencing_token(&zk);
        assert!(token >> 32 > previous >> 32, "{previous:#x}, then {token:#x}");
        previous = token;
    }
}

#[test]
#[ignore = "nightly"]
fn a_backup_works_with_a_chroot_and_after_a_failed_try_and_leaves_no_marker() {
    let ensemble = builder().start_ensemble(1).unwrap();
    let server = ensemble.server(0);
    let zk = Zk::on(server.connect_string());
    zk.ok("create -p /app/a");
    let nodes = zk.ok("ls -R /");
    for address in ["ADDRESS", "ADDRESS/", "ADDRESS/app", "tcp://ADDRESS", "tcp://ADDRESS/app/a"] {
        let address = address.replace("ADDRESS", zk.servers());
        let backup = format!("{}/the backup", empty_folder("tries").display());
        let variables = [("SERVER", &*address), ("BACKUP", &*backup)];

        let failed = RunbookStep::BackUp.try_run(server, &[variables[0], variables[1], ("LOG_DIR", "missing")]);
        assert!(failed.code != Some(0) && !Path::new(&backup).exists(), "{failed}");
        RunbookStep::BackUp.run(server, &variables);
        // A finished backup is never overwritten.
        RunbookStep::BackUp.try_run(server, &variables).fails(1, &["exists"]);

        assert_eq!(zk.ok("ls -R /"), nodes, "{address}");
    }
}

#[test]
#[ignore = "nightly"]
fn a_second_try_of_a_restore_does_not_overwrite_the_saved_files() {
    let ensemble = builder().start_ensemble(1).unwrap();
    let server = ensemble.server(0);
    let (backup, _) = back_up(server, "second-try");
    Zk::on(server.connect_string()).ok("create /later");
    stop(&ensemble);
    let old = format!("{}/old", empty_folder("second-try-old").display());
    let variables = [("BACKUP", &*backup), ("OLD", &*old)];
    RunbookStep::ReplaceData.run(server, &variables);

    let second = RunbookStep::ReplaceData.try_run(server, &variables);

    assert_ne!(second.code, Some(0), "{second}");
    assert!(run_offline(&["log", &old]).stdout_text().contains("/later"));
}

#[test]
#[ignore = "nightly"]
fn fencing_tokens_keep_growing_after_a_restore_into_a_standby() {
    let production = builder().start_ensemble(1).unwrap();
    let zk = Zk::on(production.connect_string());
    zk.ok("create /config good");
    // The first backup has the same epoch as a standby, and the second a later one.
    let early = back_up(production.server(0), "standby-early");
    for _ in 0..2 {
        stop(&production);
        start(&production, &[0]);
    }
    let late = back_up(production.server(0), "standby-late");
    let before = fencing_token(&zk);
    drop(production);

    for (backup, zxid) in [early, late] {
        let standby = builder().start_ensemble(1).unwrap();
        let zk = Zk::on(standby.connect_string());
        let mut previous = before;
        // The second time, the standby's own epoch is above that of the backup plus the margin.
        for _ in 0..2 {
            stop(&standby);
            restore(&standby, &backup, &zxid, 0);
            start(&standby, &[0]);

            let token = fencing_token(&zk);
            assert!(token >> 32 > previous >> 32, "{previous:#x}, then {token:#x}");
            assert_eq!(zk.ok("get /config"), "good");
            previous = token;
        }
    }
}

#[test]
#[ignore = "nightly"]
fn a_new_server_with_local_sessions_can_be_backed_up() {
    let ensemble = builder().property("localSessionsEnabled", "true").start_ensemble(1).unwrap();

    let (_, zxid) = back_up(ensemble.server(0), "local-sessions");

    assert!(zxid.starts_with("0x1000000"), "{zxid}");
}

#[test]
#[ignore = "nightly"]
fn a_backup_that_lacks_an_acl_is_kept_and_flagged_and_restores_once_the_loss_is_accepted() {
    let server = Builder::new().property("preAllocSize", "64").start().unwrap();
    server.kill().unwrap();
    let [(files, _), _] = copies_that_lose_an_acl("flagged");
    let zk = start_from(&server, &files).unwrap();
    zk.ok("create /config good");
    let data = server.data_directory().display().to_string();
    let backup = format!("{}/the backup", empty_folder("flagged").display());
    let mut variables = vec![("BACKUP", &*backup), ("LOG_DIR", &*data), ("HIGHEST", "0"), ("ZXID", "0")];

    let flagged = RunbookStep::BackUp.try_run(&server, &variables);

    assert!(flagged.code == Some(exit::ERROR) && flagged.stderr.contains("lacks the ACL"), "{flagged}");
    zk.ok("set /config bad");
    server.kill().unwrap();
    RunbookStep::ReplaceData.try_run(&server, &variables).fails(exit::ERROR, &["lacks the ACL"]);

    variables.push(("LOST_ACLS", "warn"));
    RunbookStep::ReplaceData.run(&server, &variables);
    RunbookStep::WriteEpochs.run(&server, &variables);
    server.start_again().unwrap();

    assert_eq!(zk.ok("--timeout 60s get /config"), "good");
}

#[test]
#[ignore = "nightly"]
fn a_restore_refuses_files_from_which_only_older_servers_lose_an_acl() {
    let server = builder().start().unwrap();
    Zk::on(server.connect_string()).ok("create /current");
    server.kill().unwrap();
    let backup = copy_that_needs_a_current_server("older-servers");

    let outcome = RunbookStep::ReplaceData.try_run(&server, &[("BACKUP", &backup)]);

    outcome.fails(exit::ERROR, &["servers before 3.8.5"]);
    assert!(run_offline(&["log", log_dir(&server).to_str().unwrap()]).stdout_text().contains("/current"));
}
