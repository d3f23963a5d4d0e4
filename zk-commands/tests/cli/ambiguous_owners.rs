//! Ephemeral nodes whose stored owner looks like a TTL.
//!
//! A session id begins with the low byte of its server's id, and the marker of a TTL is 0xFF or
//! 0x80. The next two bytes are zero for a TTL, and for the sessions of a server that has started
//! within 4.6 hours of its machine. So no real server writes such files on demand, and the tests
//! write them.

use bytes::BufMut;
use zk_proto::SessionId;

use crate::{
    prelude::*,
    server_files::{empty_folder, run_offline},
};

/// A session of server 128, and one of server 255.
const SESSIONS: [i64; 2] = [0x8000_0012_3456_0001_u64 as i64, 0xFF00_0012_3456_0001_u64 as i64];
const SESSION_TIMEOUT_MS: i32 = 3_600_000;
const TTL_MS: i64 = 0xFF_0000_0000;
const TTL_OWNER: i64 = (0xFF00_0000_0000_0000_u64 as i64) | TTL_MS;
const FORMAT_VERSION: i32 = 2;

fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_i32(text.len().try_into().unwrap());
    out.put_slice(text.as_bytes());
}

fn adler32(bytes: &[u8]) -> i64 {
    const MODULUS: i64 = 65_521;
    let mut low = 1;
    let mut high = 0;
    for byte in bytes {
        low = (low + i64::from(*byte)) % MODULUS;
        high = (high + low) % MODULUS;
    }
    (high << 16) | low
}

/// Returns a snapshot with these sessions, in which `owner` owns `/lock`, and `/ttl` has a TTL.
fn snapshot(sessions: &[i64], owner: i64) -> Vec<u8> {
    const OPEN_ACL_KEY: i64 = -1;
    let mut out = b"ZKSN".to_vec();
    out.put_i32(FORMAT_VERSION);
    out.put_i64(-1); // dbid
    out.put_i32(sessions.len().try_into().unwrap());
    for session in sessions {
        out.put_i64(*session);
        out.put_i32(SESSION_TIMEOUT_MS);
    }
    out.put_i32(0); // The number of ACLs.
    for (path, zxid, owner) in [("", 0, 0), ("/ttl", 1, TTL_OWNER), ("/lock", 3, owner)] {
        put_text(&mut out, path);
        put_text(&mut out, ""); // data
        out.put_i64(OPEN_ACL_KEY);
        out.put_i64(zxid); // czxid
        out.put_i64(zxid); // mzxid
        out.put_bytes(0, 2 * 8 + 3 * 4); // Two times, and three versions.
        out.put_i64(owner);
        out.put_i64(zxid); // pzxid
    }
    put_text(&mut out, "/");
    out.put_i64(adler32(&out));
    put_text(&mut out, "/");
    out
}

/// Returns a log that ends with transaction `last_zxid` of these:
///
/// 1. `/ttl` is created.
/// 2. `session` begins.
/// 3. It creates the ephemeral node `/lock`.
/// 4. It ends. As before 3.6, the transaction does not list the session's nodes.
fn log(session: i64, last_zxid: i64) -> Vec<u8> {
    let create = |path, mode: &[u8], parent_cversion, ttl: &[u8]| {
        let mut body = Vec::new();
        put_text(&mut body, path);
        put_text(&mut body, ""); // data
        body.put_i32(1); // The number of ACL entries.
        body.put_i32(31); // All permissions.
        put_text(&mut body, "world");
        put_text(&mut body, "anyone");
        body.put_slice(mode);
        body.put_i32(parent_cversion);
        body.put_slice(ttl);
        body
    };
    let transactions = [
        (1, OpCode::CreateTtl, create("/ttl", &[], 1, &TTL_MS.to_be_bytes())),
        (session, OpCode::CreateSession, SESSION_TIMEOUT_MS.to_be_bytes().to_vec()),
        (session, OpCode::Create, create("/lock", &[u8::from(true)], 2, &[])),
        (session, OpCode::CloseSession, Vec::new()),
    ];
    let mut out = b"ZKLG".to_vec();
    out.put_i32(FORMAT_VERSION);
    out.put_i64(0); // dbid
    for (zxid, (session, op, body)) in (1..=last_zxid).zip(transactions) {
        let mut record = Vec::new();
        record.put_i64(session);
        record.put_i32(0); // cxid
        record.put_i64(zxid);
        record.put_i64(0); // time
        record.put_i32(op.into());
        record.put_slice(&body);
        out.put_i64(adler32(&record));
        out.put_i32(record.len().try_into().unwrap());
        out.put_slice(&record);
        out.put_u8(b'B');
    }
    out
}

/// Writes the files into a new folder, and returns its path.
fn data_folder(name: &str, files: &[(&str, Vec<u8>)]) -> String {
    let folder = empty_folder(&format!("owners-{name}"));
    for (name, contents) in files {
        fs::write(folder.join(name), contents).unwrap();
    }
    folder.to_str().unwrap().to_owned()
}

#[track_caller]
fn assert_export_omits_the_lock(files: &str) {
    let outcome = run_offline(&["snapshot", files, "--export", "--counters"]);

    assert_eq!(outcome.code, Some(0), "{outcome}");
    let nodes: Vec<Value> = serde_json::from_str(outcome.stdout_text()).unwrap();
    assert_eq!(Vec::from_iter(nodes.iter().map(|node| &node["path"])), ["/", "/ttl"], "{outcome}");
    for note in ["zk: 1 ephemeral nodes were left out", "zk: 1 containers and nodes with a TTL"] {
        assert!(outcome.stderr.contains(note), "{outcome}");
    }
}

#[test]
fn an_owner_among_the_sessions_of_a_snapshot_is_a_session() {
    for session in SESSIONS {
        let folder = data_folder("snapshot", &[("snapshot.3", snapshot(&[session], session))]);

        assert_export_omits_the_lock(&format!("{folder}/snapshot.3"));
    }
}

#[test]
fn the_owner_of_a_logged_ephemeral_node_is_a_session() {
    for session in SESSIONS {
        assert_export_omits_the_lock(&data_folder("log", &[("log.1", log(session, 3))]));
    }
}

#[test]
fn an_owner_that_began_while_the_snapshot_was_written_is_a_session() {
    for session in SESSIONS {
        let files = [("snapshot.1", snapshot(&[], session)), ("log.1", log(session, 3))];

        assert_export_omits_the_lock(&data_folder("fuzzy", &files));
    }
}

#[test]
fn the_end_of_the_session_deletes_its_node() {
    for session in SESSIONS {
        let log = ("log.1", log(session, 4));
        for files in [
            vec![log.clone()],
            vec![log.clone(), ("snapshot.1", snapshot(&[], session))],
            vec![log.clone(), ("snapshot.3", snapshot(&[session], session))],
        ] {
            let listed = run_offline(&["snapshot", &data_folder("ended", &files), "--list"]).ok();

            assert!(listed.contains("/ttl") && !listed.contains("/lock"), "{listed}");
        }
    }
}

#[test]
fn the_in_memory_server_restores_the_node_with_its_session() {
    for session in SESSIONS {
        let file = temp_file("owners-restored", &snapshot(&[session], session));
        let server = TestServer::builder().snapshot(file).start().unwrap();
        assert_eq!(server.node("/lock").unwrap().stat.ephemeral_owner, SessionId(session));

        assert!(server.expire_session(SessionId(session)));

        assert!(server.node("/lock").is_none());
        assert_eq!(server.node("/ttl").unwrap().stat.ephemeral_owner, SessionId(0));
    }
}
