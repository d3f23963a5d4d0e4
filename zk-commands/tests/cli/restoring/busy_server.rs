//! `snapshot --check` on what a busy server leaves: missing ACLs, failed requests, large records.

use zk_proto::acl::Perms;
use zk_testing::ensemble::{Builder, Server};

use super::check::{assert_verdict, changed_copy, changed_copy_of, start_from};
use crate::{prelude::*, server_files::run_offline};

/// The logs of a ZooKeeper 3.8.0, in which `/app/kept` and `/app/job` each have their own ACL:
///
/// * 0x3 and 0x4 create and set `/app/kept`.
/// * 0x7 to 0xa create, set, delete and again create `/app/job`.
///
/// `snapshot.2` and `snapshot.7` are the server's snapshots at 0x5 and 0xb. They were renamed, and
/// their newest ACL was removed, as if the server had written them during these transactions.
const MISSING_ACL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/data/missing-acl");

/// Files of a ZooKeeper 3.8.0. Only the snapshot has `/large`, with 3,000,000 bytes.
const LARGE_NODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/data/large-node");

/// The zxid after the last one in a `changed_copy`, and the first of the next epoch.
pub(super) const NEXT_ZXID: i64 = 0x3_0000_0004;
const NEXT_EPOCH: i64 = 0x4_0000_0001;

/// The servers that stop at a missing ACL.
#[derive(Clone, Copy, Debug)]
enum Stops {
    None,
    /// Those that do not repair a node's ACL when they replay its create.
    Older,
    Current,
}

const ACL_CASES: [(&str, Stops); 4] = [
    // The replay begins with the write to `/app/job`.
    ("true", Stops::Current),
    // It begins with the first create, which adds the ACL under another key than the node has.
    ("mv snapshot.7 snapshot.6", Stops::Older),
    // The create of `/app/kept` adds the missing ACL under the node's key.
    ("rm snapshot.7", Stops::None),
    ("rm snapshot.[27]", Stops::None),
];

fn check(copy: &str) -> Outcome {
    run_offline(&["snapshot", "--check", copy])
}

/// Starts a stopped server from a copy, and returns the outcome of `line`, or `None` if the server
/// does not start.
fn run_on_copy(server: &Server, copy: &str, line: &str) -> Option<Outcome> {
    let started = start_from(server, copy);
    let zk = started.inspect_err(|error| assert_ne!(error.kind(), std::io::ErrorKind::TimedOut, "{error}")).ok()?;
    let outcome = zk.run(&format!("--timeout 60s {line}"));
    server.kill().unwrap();
    Some(outcome)
}

#[test]
fn a_missing_acl_is_reported_only_if_the_replay_needs_it() {
    for (change, stops) in ACL_CASES {
        let outcome = check(&changed_copy_of(MISSING_ACL, "acl", change));

        match stops {
            Stops::None => _ = outcome.ok(),
            Stops::Older => {
                outcome.fails(exit::ERROR, &["lacks the ACL of /app/job, so servers before 3.8.5", "new-servers"])
            }
            Stops::Current => {
                outcome.fails(exit::ERROR, &["snapshot.7: ", "lacks the ACL of /app/job", "remove this snapshot"]);
            }
        }
    }
}

/// Returns files from which only servers before 3.8.5 and 3.9.4 do not restore an ACL.
pub(super) fn copy_that_needs_a_current_server(name: &str) -> String {
    changed_copy_of(MISSING_ACL, name, "mv snapshot.7 snapshot.6")
}

#[test]
fn the_option_for_lost_acls_decides_for_servers_of_all_versions() {
    for (change, stops) in ACL_CASES {
        let copy = changed_copy_of(MISSING_ACL, "acl-option", change);
        let on_new_servers = if matches!(stops, Stops::Current) { exit::ERROR } else { 0 };
        for (action, code) in [("warn", 0), ("new-servers", on_new_servers), ("fail", exit::ERROR)] {
            let outcome = run_offline(&["snapshot", "--check", "--lost-acls", action, &copy]);

            match stops {
                Stops::None => _ = outcome.ok(),
                Stops::Older | Stops::Current => {
                    assert!(outcome.code == Some(code) && outcome.stderr.contains("lacks the ACL"), "{outcome}");
                }
            }
        }
    }
}

#[test]
fn the_option_for_lost_acls_needs_a_check_and_hides_no_other_problem() {
    let copy = changed_copy_of(MISSING_ACL, "acl-truncated", "resize 100 log.c");

    run_offline(&["snapshot", "--check", "--lost-acls=warn", &copy]).fails(exit::ERROR, &["truncated"]);
    for option in ["--json", "--list"] {
        run_offline(&["snapshot", "--lost-acls=warn", option, &copy]).fails(exit::USAGE, &["--lost-acls"]);
    }
}

#[test]
fn the_check_advises_keeping_the_only_snapshot() {
    for change in ["true", "mv snapshot.7 snapshot.6"] {
        let outcome = check(&changed_copy_of(MISSING_ACL, "only-snapshot", &format!("rm snapshot.[02]; {change}")));

        assert_eq!(outcome.code, Some(exit::ERROR), "{outcome}");
        assert!(outcome.stderr.contains("keep this one") && !outcome.stderr.contains("remove"), "{outcome}");
    }
}

/// Encodes a transaction that sets an ACL with one entry, for all clients.
fn set_world_acl(path: &str, perms: Perms, version: i32) -> Vec<u8> {
    let number = |value: i32| value.to_be_bytes().to_vec();
    let acl = [number(1), number(perms.0), with_length(b"world"), with_length(b"anyone")].concat();
    [with_length(path.as_bytes()), acl, number(version)].concat()
}

/// Returns files from which a server starts, but without the ACL of the returned node.
pub(crate) fn copies_that_lose_an_acl(name: &str) -> [(String, &'static str); 2] {
    // The snapshot lacks the ACL of `/app/job`, and the replay begins after that node's create.
    let [never_set, freed] = ["never-set", "freed"]
        .map(|case| changed_copy_of(MISSING_ACL, &format!("{name}-{case}"), "mv snapshot.7 snapshot.b"));
    // The second new ACL of `/app/kept` gets the missing key. The server frees that key again when
    // it replaces the ACL of `/app/job`.
    let changes =
        [("/app/kept", Perms::ADMIN, 1), ("/app/kept", Perms::READ | Perms::ADMIN, 2), ("/app/job", Perms::WRITE, 1)];
    for (zxid, (path, perms, version)) in (0xf..).zip(changes) {
        add_log(&freed, zxid, 0, OpCode::SetAcl, &set_world_acl(path, perms, version));
    }
    [(never_set, "/app/job"), (freed, "/app/kept")]
}

#[test]
fn files_from_which_a_server_loses_an_acl_are_refused_until_that_snapshot_is_removed() {
    for (copy, node) in copies_that_lose_an_acl("lost-acl") {
        check(&copy).fails(exit::ERROR, &["snapshot.b: the snapshot lacks", node, "remove this snapshot"]);

        fs::remove_file(format!("{copy}/snapshot.b")).unwrap();
        check(&copy).ok();
    }
}

#[test]
#[ignore = "nightly"]
fn a_real_server_loses_these_acls_until_that_snapshot_is_removed() {
    let server = Builder::new().start().unwrap();
    server.kill().unwrap();
    for (copy, node) in copies_that_lose_an_acl("real-lost-acl") {
        let read = || run_on_copy(&server, &copy, &format!("get {node}")).unwrap().code;
        assert_ne!(read(), Some(0), "{copy}");

        fs::remove_file(format!("{copy}/snapshot.b")).unwrap();
        assert_eq!(read(), Some(0), "{copy}");
    }
}

/// Returns whether a server looks up a node's ACL for each change, to withhold watch events. The
/// version does not tell, because distributions have added this to older releases.
fn looks_up_acls(server: &Server) -> bool {
    let zk = Zk::on(server.connect_string());
    let mut watch = zk.start("watch -R /");
    watch.wait_for_stderr("watching");
    zk.ok("create /hidden --acl world:anyone:w");
    zk.ok("create /visible");
    watch.stdout_line().contains("/visible")
}

fn repairs_acls(server: &Server) -> bool {
    let status = server.four_letter("srvr").unwrap();
    let numbers = status.split(|character: char| !character.is_ascii_digit()).filter_map(|digits| digits.parse().ok());
    let version: Vec<u32> = numbers.take(3).collect();
    matches!((version[0], version[1], version[2]), (3, 8, 5..) | (3, 9, 4..) | (3, 10.., _) | (4.., _, _))
}

#[test]
#[ignore = "nightly"]
fn a_real_server_confirms_the_verdicts_on_missing_acls() {
    let server = Builder::new().start().unwrap();
    let looks_up_acls = looks_up_acls(&server);
    let repairs_acls = repairs_acls(&server);
    server.kill().unwrap();
    for (change, stops) in ACL_CASES {
        let acls = run_on_copy(&server, &changed_copy_of(MISSING_ACL, "real-acl", change), "acl get -R /app");

        let must_stop = match stops {
            Stops::None => false,
            Stops::Older => looks_up_acls && !repairs_acls,
            Stops::Current => looks_up_acls,
        };
        println!("{change}: must stop: {must_stop}");
        let restored = "/app world:anyone:cdrwa\n/app/job world:anyone:rwa\n/app/kept world:anyone:rw\n";
        assert_eq!(acls.map(Outcome::ok).as_deref(), (!must_stop).then_some(restored), "{change}");
    }
}

/// Adds a log with one transaction, which has no digest.
pub(super) fn add_log(copy: &str, zxid: i64, time_ms: i64, op: OpCode, txn: &[u8]) {
    const FILE_HEADER: &[u8] = b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";
    const SESSION_AND_XID: &[u8] = &[1; 12];
    let op = i32::from(op);
    let record = [SESSION_AND_XID, &zxid.to_be_bytes(), &time_ms.to_be_bytes(), &op.to_be_bytes(), txn].concat();
    let log = [FILE_HEADER, &adler32(&record).to_be_bytes(), &with_length(&record), b"B", &[0; 1024]].concat();
    fs::write(format!("{copy}/log.{zxid:x}"), log).unwrap();
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&i32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

fn adler32(bytes: &[u8]) -> u64 {
    const MODULUS: u64 = 65_521;
    let mut low = 1;
    let mut high = 0;
    for byte in bytes {
        low = (low + u64::from(*byte)) % MODULUS;
        high = (high + low) % MODULUS;
    }
    (high << 16) | low
}

const WITHOUT_EPOCH_2: &str = "rm log.2* $SNAPSHOT";

fn copy_with_failed_request(name: &str, change: &str, zxid: i64) -> String {
    const NODE_EXISTS: i32 = -110;
    let copy = changed_copy(name, change);
    add_log(&copy, zxid, 0, OpCode::Error, &NODE_EXISTS.to_be_bytes());
    copy
}

#[test]
fn a_failed_last_request_does_not_hide_a_missing_log() {
    for zxid in [NEXT_ZXID, NEXT_EPOCH] {
        assert_verdict(&copy_with_failed_request("failed", WITHOUT_EPOCH_2, zxid), Some("digests do not match"));
    }
}

#[test]
fn only_a_digest_of_the_last_epoch_counts_as_a_match() {
    for (zxid, expected) in [(NEXT_ZXID, "digest matches\n"), (NEXT_EPOCH, "digest not checked\n")] {
        let summary = check(&copy_with_failed_request("last-epoch", "true", zxid)).ok();

        assert!(summary.ends_with(expected), "{summary}");
    }
}

#[test]
#[ignore = "nightly"]
fn a_real_server_confirms_the_verdicts_after_a_failed_request() {
    let server = Builder::new().start().unwrap();
    server.kill().unwrap();
    for (change, refusal, code) in [("true", None, 0), (WITHOUT_EPOCH_2, Some("digests"), exit::NO_NODE)] {
        let copy = copy_with_failed_request("real-failed", change, NEXT_ZXID);

        assert_verdict(&copy, refusal);
        assert_eq!(run_on_copy(&server, &copy, "stat /epoch2").unwrap().code, Some(code), "{change}");
    }
}

/// Returns a copy that ends with records of these sizes. Each closes a session, and so lists the
/// session's ephemeral nodes.
fn copy_with_records(name: &str, sizes: &[usize]) -> String {
    // The transaction's header, the number of paths, the path's length, and its slash.
    const FIXED_BYTES: usize = 32 + 4 + 4 + 1;
    let copy = changed_copy(name, "true");
    for (zxid, bytes) in (NEXT_ZXID..).zip(sizes) {
        let path = with_length(format!("/{}", "x".repeat(bytes - FIXED_BYTES)).as_bytes());
        add_log(&copy, zxid, 0, OpCode::CloseSession, &[&1_i32.to_be_bytes(), &path[..]].concat());
    }
    copy
}

/// Returns each `jute.maxbuffer` that a passing check advises.
fn advised_limits(copy: &str) -> Vec<u32> {
    let outcome = check(copy);
    assert_eq!(outcome.code, Some(0), "{outcome}");
    outcome.stderr.split(' ').filter_map(|word| word.strip_prefix("-Djute.maxbuffer=")?.parse().ok()).collect()
}

#[test]
fn the_largest_record_decides_which_buffer_limit_is_advised() {
    check(&copy_with_records("size", &[2_097_150])).ok();
    assert_eq!(advised_limits(&copy_with_records("size", &[2_097_151])), [1_048_576]);
    assert_eq!(advised_limits(&copy_with_records("size", &[2_400_000, 2_200_000])), [1_200_000]);
    assert_eq!(advised_limits(LARGE_NODE), [1_500_000]);
}

#[test]
#[ignore = "nightly"]
fn a_real_server_needs_exactly_the_advised_buffer_limit() {
    for copy in [&copy_with_records("real-size", &[2_097_151]), LARGE_NODE] {
        let advised = advised_limits(copy)[0];
        for limit in [advised - 1, advised] {
            let server = Builder::new().system_property("jute.maxbuffer", limit.to_string()).start().unwrap();
            server.kill().unwrap();

            let has_started = run_on_copy(&server, copy, "ls /").map(Outcome::ok).is_some();

            assert_eq!(has_started, limit == advised, "{copy} with {limit}");
        }
    }
}

#[test]
fn an_export_omits_a_node_whose_acl_the_snapshot_lacks_and_fails() {
    let outcome = run_offline(&["snapshot", &format!("{MISSING_ACL}/snapshot.7"), "--export"]);

    assert_eq!(outcome.code, Some(exit::ERROR), "{outcome}");
    assert!(outcome.stderr.contains("/app/job: 1 nodes were left out"), "{outcome}");
    // The file lacks its end, so that no import takes it for complete.
    let nodes: Vec<Value> = serde_json::from_str(&format!("{}]", outcome.stdout_text())).unwrap();
    assert_eq!(Vec::from_iter(nodes.iter().map(|node| &node["path"])), ["/", "/app", "/app/kept"]);
}

#[test]
fn a_folder_whose_logs_cannot_complete_its_snapshot_is_not_exported() {
    let copy = changed_copy_of(MISSING_ACL, "partial-snapshot", "rm snapshot.[02] log.*");

    run_offline(&["snapshot", &copy, "--export", "--no-acl"])
        .fails(exit::ERROR, &["0x7 to 0xb", "only a part of the changes"]);
}
