//! Decodes transaction logs and snapshots that real servers wrote (`tests/data/storage`), both
//! intact and damaged. `tests/zk-tests/tests/libraries/storage.rs` tests the files of running
//! servers.
//!
//! The 3.4 and 3.9 servers got the same requests:
//!
//! * `/config/db` is created, set to `host=db2`, and deleted.
//! * `/config/größe` gets a read-only ACL.
//! * A multi that would create `/never` is refused with `NoNode`.
//! * The session that owns the ephemeral node `/member` expires.
//!
//! A `Tree` replays the records for the nodes in its `Scope`. `Tree::fresh` starts as the tree of a
//! new server, and `apply` returns the changes that one record makes.

use std::{assert_matches, fs, path::Path};

use bytes::BytesMut;
use zk_proto::{
    SessionId, Zxid,
    acl::Perms,
    code::ErrorCode,
    record::Acl,
    storage::{
        Before, ChangeKind, LogDecoder, LogItem, LogRecord, Scope, SnapshotDecoder, SnapshotEnd, SnapshotItem,
        StorageError, StorageErrorKind, Tree, Txn,
    },
};
use zk_testing::size::sized;

const V3_4: &str = "3.4.13";
const V3_9: &str = "3.9.3";
/// The files of this release come from a follower in an ensemble, with ASCII as Java's default
/// charset. They include the creation of `/zürich`.
const FOLLOWER: &str = "3.8.0";

#[test]
fn the_logs_of_each_release_show_the_last_data_of_a_deleted_node() {
    for release in [V3_4, V3_9] {
        let mut tree = Tree::fresh(Scope::Node("/config/db".into()));
        let records = records(release);
        let changes: Vec<_> = records.iter().flat_map(|record| tree.apply(record)).collect();

        let kinds: Vec<_> = changes.iter().map(|change| change.kind).collect();
        assert_eq!(kinds, [ChangeKind::Created, ChangeKind::DataSet, ChangeKind::Deleted], "{release}");
        let Before::Node(node) = &changes[2].before else { panic!("{changes:?}") };
        assert_eq!((node.data.as_deref(), node.stat.version), (Some(&b"host=db2"[..]), 1));
    }
}

#[test]
fn ephemeral_nodes_are_deleted_with_their_session_whether_or_not_the_log_lists_them() {
    for (release, is_listed) in [(V3_4, false), (V3_9, true)] {
        let mut tree = Tree::fresh(Scope::All);
        let mut found = None;
        for record in records(release) {
            let changes = tree.apply(&record);
            if let (Txn::CloseSession(list), Some(change)) = (&record.txn, changes.first()) {
                assert_eq!(list.is_some(), is_listed, "{release}");
                found = Some((change.path.clone(), record.header.client_id));
            }
        }

        let (path, session) = found.expect("a session had a node");
        assert_eq!(&*path, "/member");
        assert_ne!(session, SessionId(0));
        assert!(tree.get("/member").is_none());
    }
}

#[test]
fn a_refused_request_is_logged_with_its_error_and_changes_nothing() {
    for release in [V3_4, V3_9] {
        let mut tree = Tree::fresh(Scope::All);
        let mut refused = Vec::new();
        for record in records(release) {
            let changes = tree.apply(&record);
            if changes.is_empty() {
                refused.extend(record.error());
            }
        }

        // The multi for `/never` is the last request that the server refused.
        assert_eq!(refused.last(), Some(&ErrorCode::NoNode), "{release}");
        assert!(tree.get("/never").is_none());
    }
}

#[test]
fn a_snapshot_and_the_logs_after_it_give_the_same_as_all_logs() {
    for (release, name) in [(V3_4, "snapshot.14"), (V3_9, "snapshot.20")] {
        let (mut tree, _) = decode_snapshot(&read_file(release, name)).unwrap();
        // A snapshot's file name ends with its zxid in hexadecimal.
        let from = Zxid(i64::from_str_radix(name.rsplit('.').next().unwrap(), 16).unwrap());
        let mut whole = Tree::fresh(Scope::All);
        for record in records(release) {
            whole.apply(&record);
            if record.header.zxid > from {
                tree.apply(&record);
            }
        }

        let nodes = |tree: &Tree| -> Vec<_> {
            // Compare only the nodes that clients created. The server creates `/zookeeper` itself,
            // without a transaction.
            let client_nodes = tree.nodes().filter(|(path, _)| !path.starts_with("/zookeeper"));
            client_nodes.map(|(path, node)| (path.to_string(), node.clone())).collect()
        };
        assert_eq!(nodes(&tree), nodes(&whole), "{release}");
        let acl = tree.get("/config/größe").unwrap().acl.clone().unwrap();
        assert_eq!(*acl, [Acl::anyone(Perms::READ)]);
    }
}

#[test]
fn digests_match_although_the_server_hashes_names_in_ascii() {
    let mut tree = Tree::fresh(Scope::All);
    for record in records(FOLLOWER) {
        tree.apply(&record);

        let mut digest = record.digest.unwrap();
        // `matches_digest` tries the names in UTF-8, ASCII and ISO 8859-1. `&[]` adds no other
        // charset.
        assert_eq!(tree.matches_digest(digest, &[]), Some(true), "after {}", record.header.zxid);
        // The server hashed `/zürich` in ASCII, whereas `Tree::digest` uses UTF-8.
        if tree.get("/zürich").is_some() {
            assert_ne!(tree.digest(digest.version), Some(digest.tree_digest));
        } else {
            assert_eq!(tree.digest(digest.version), Some(digest.tree_digest));
        }
        digest.tree_digest += 1;
        assert_eq!(tree.matches_digest(digest, &[]), Some(false));
    }
}

/// The follower was down while a multi (`create /seven7`, `delete /missing`) was refused. When the
/// follower caught up, it logged the first operation with the type `Error`, but with the body of a
/// create. The decoder must not read that body as an error code. The real error is the `NoNode` of
/// the delete.
#[test]
fn the_error_of_a_failed_multi_is_decoded_from_a_followers_log() {
    let errors: Vec<_> = records(FOLLOWER).iter().filter_map(LogRecord::error).collect();

    assert_eq!(errors, [ErrorCode::NoNode]);
}

/// A server keeps applying transactions while it writes a snapshot, so each node in it may be from
/// a different time. Replaying the log over such a *fuzzy* snapshot must still give the final tree.
#[test]
fn replaying_the_log_over_any_fuzzy_snapshot_gives_the_final_tree() {
    let records = records(FOLLOWER);
    let states = tree_states(&records);
    let expected: Vec<_> = states.last().unwrap().nodes().collect();

    // `replay_start` stands for the zxid in the snapshot's file name. The server may apply more
    // transactions before it copies the first node, at `copy_start`. Both are indexes of `states`.
    for replay_start in 0..records.len() {
        for copy_start in replay_start..states.len() {
            for txns_per_node in 0..5 {
                let mut tree = Tree::of_snapshot(Scope::All);
                let mut now = copy_start;
                write_fuzzy_snapshot(&states, &mut now, txns_per_node, "/", &mut tree);
                records[replay_start..].iter().for_each(|record| _ = tree.apply(record));

                assert_eq!(
                    tree.nodes().collect::<Vec<_>>(),
                    expected,
                    "replay from {replay_start}, copy from {copy_start}, {txns_per_node} transactions per node"
                );
            }
        }
    }
}

/// A digest is a hash of the whole tree. Equal digests show that the replay has built the same tree
/// as the server.
#[test]
fn digests_are_those_of_the_server() {
    let mut tree = Tree::fresh(Scope::All);
    for record in records(V3_9) {
        tree.apply(&record);
        let digest = record.digest.expect("3.9 writes a digest into each record");
        assert_eq!(tree.digest(digest.version), Some(digest.tree_digest), "after {}", record.header.zxid);
    }
    let (tree, end) = decode_snapshot(&read_file(V3_9, "snapshot.20")).unwrap();
    // 2 is the version of the digest algorithm.
    assert_eq!(tree.digest(2), Some(end.digest.unwrap().digest));
    assert_eq!(end.last_zxid, Some(Zxid(0x20)));
    // A snapshot of 3.4 has neither a digest nor a last zxid.
    assert_eq!(decode_snapshot(&read_file(V3_4, "snapshot.14")).unwrap().1, SnapshotEnd::default());
}

/// If earlier logs are missing, a node's first change must report its previous state as unknown,
/// not as absent. The second change must report the data that the first has written.
#[test]
fn a_node_is_unknown_before_its_first_logged_change() {
    let records = records(V3_9);
    // Skip the create of `/config/db`. Two of its changes remain: the `setData` and the delete.
    let set_index = records.iter().position(|record| matches!(&record.txn, Txn::SetData(_))).unwrap();
    let mut tree = Tree::unknown(Scope::Node("/config/db".into()));

    let changes: Vec<_> = records[set_index..].iter().flat_map(|record| tree.apply(record)).collect();

    assert_eq!(changes[0].before, Before::Unknown);
    let Before::Node(node) = &changes[1].before else { panic!("{changes:?}") };
    assert_eq!(node.data.as_deref(), Some(&b"host=db2"[..]));
}

#[test]
fn no_changed_byte_of_a_snapshot_goes_unnoticed() {
    for (release, name) in [(V3_4, "snapshot.14"), (V3_9, "snapshot.20")] {
        let whole = read_file(release, name);
        for at in 0..whole.len() {
            let mut changed = whole.clone();
            changed[at] ^= 1 << (at % 8);
            assert!(decode_snapshot(&changed).is_err(), "byte {at} of {name} of {release}");
        }
    }
}

#[test]
fn no_changed_byte_of_a_log_goes_unnoticed() {
    for release in [V3_4, V3_9] {
        let whole = read_file(release, "log.1");
        let (expected, end) = decode_log(&whole);
        assert_eq!(end, Ok(()));
        let boundaries = record_offsets(&whole);
        // Skip bytes 8 to 15, the header's `dbid`, which has no meaning.
        for at in (0..8).chain(16..whole.len()).step_by(sized(13, 1)) {
            let mut changed = whole.clone();
            changed[at] ^= 1 << (at % 8);
            let (items, end) = decode_log(&changed);
            let is_reported = end.is_err() || items.iter().any(|item| matches!(item, LogItem::Damaged(_)));
            assert!(is_reported, "byte {at} of {release}");
            // All records that end before the changed byte must still be decoded.
            let intact = items.iter().zip(&expected).take_while(|(found, expected)| found == expected).count();
            let before = boundaries[1..].iter().filter(|end| **end <= at).count();
            assert!(intact >= before, "byte {at} of {release}: only {intact} of {before} earlier records are intact");
        }
    }
}

/// Cuts a log at every length. The records before the cut must be unchanged, and the decoder must
/// report `Truncated` unless the remaining file looks like a complete, shorter log.
#[test]
fn a_truncated_log_is_reported_unless_it_looks_like_a_shorter_log() {
    let whole = read_file(V3_9, "log.1");
    let (expected, _) = decode_log(&whole);
    let boundaries = record_offsets(&whole);
    // A cut is undetectable if only zeros follow the last whole record: the zeros at the start of a
    // record's checksum look like the padding at the end of a log.
    let is_undetectable = |len: usize| {
        let last = boundaries.iter().rfind(|boundary| **boundary <= len);
        last.is_some_and(|last| whole[*last..len].iter().all(|byte| *byte == 0))
    };
    for len in 0..*boundaries.last().unwrap() {
        let (items, end) = decode_log(&whole[..len]);
        assert!(items.iter().zip(&expected).all(|(found, expected)| found == expected));
        match end {
            Ok(()) => assert!(is_undetectable(len), "{len} bytes"),
            Err(error) => assert_matches!(error.kind, StorageErrorKind::Truncated { .. }, "{len} bytes: {error}"),
        }
    }
}

#[test]
fn a_truncated_snapshot_is_refused_unless_it_looks_like_an_older_format() {
    // After the tree come the digest and the last zxid, each with its own checksum. A cut just
    // before either leaves a valid snapshot of an older release, so two lengths are accepted.
    let whole = read_file(V3_9, "snapshot.20");
    let accepted = (0..whole.len()).filter(|len| decode_snapshot(&whole[..*len]).is_ok()).count();
    assert_eq!(accepted, 2);
}

/// A server preallocates its log with zeros, so a crash in the middle of a write leaves a record
/// that ends in zeros. The decoder must report that record, and not skip it as padding.
#[test]
fn a_half_written_record_is_reported_as_damaged() {
    let whole = read_file(V3_9, "log.1");
    let boundaries = record_offsets(&whole);
    let [.., start, end] = boundaries[..] else { panic!("{boundaries:?}") };
    // Keep at least the 8-byte checksum of the last record. Its leading zeros alone would look like
    // padding.
    for written in start + 8..end {
        let mut torn = whole.clone();
        torn[written..end].fill(0);

        let (items, outcome) = decode_log(&torn);

        assert_eq!(outcome, Ok(()), "{written}");
        let Some(LogItem::Damaged(StorageError { kind, .. })) = items.last() else { panic!("{written}: {items:?}") };
        // Each record still yields an item. The last record lacks the byte that marks its end.
        let record_count = boundaries.len() - 1;
        assert_eq!((items.len(), kind), (record_count, &StorageErrorKind::EndMark));
    }
}

#[test]
fn other_files_are_refused_with_a_reason() {
    for (bytes, expected) in [
        (&b"#!/bin/sh\n"[..], "this is not a transaction log, at byte 0"),
        (b"ZKSN\0\0\0\x02\0\0\0\0\0\0\0\0", "this is not a transaction log, at byte 0"),
        (b"ZKLG\0\0\0\x03\0\0\0\0\0\0\0\0", "unknown version 3 of the format, at byte 0"),
        (b"ZKLG", "the file ends in the middle of a header, at byte 0"),
    ] {
        assert_eq!(decode_log(bytes).1.unwrap_err().to_string(), expected);
    }
}

/// Returns the initial tree, and the tree after each record.
fn tree_states(records: &[LogRecord]) -> Vec<Tree> {
    let mut states = vec![Tree::fresh(Scope::All)];
    for record in records {
        let mut next = states.last().unwrap().clone();
        next.apply(record);
        states.push(next);
    }
    states
}

/// Copies a node and its descendants into `snapshot` while the tree keeps changing, as a server
/// does. `states[n]` is the tree after `n` transactions. `now` is the current index, and
/// advances by `txns_per_node` after each node.
fn write_fuzzy_snapshot(states: &[Tree], now: &mut usize, txns_per_node: usize, path: &str, snapshot: &mut Tree) {
    let state = &states[(*now).min(states.len() - 1)];
    let Some(node) = state.get(path) else { return };
    let data = node.data.clone();
    let acl = node.acl.clone();
    let stat = node.stat;
    snapshot.add(SnapshotItem::Node { path: path.to_string().into(), data, acl, stat }).unwrap();
    *now += txns_per_node;
    for (child, _) in state.nodes().filter(|(child, _)| zk_proto::path::parent(child) == Some(path)) {
        write_fuzzy_snapshot(states, now, txns_per_node, child, snapshot);
    }
}

/// Returns where each record of a log begins, and where the last one ends.
fn record_offsets(file: &[u8]) -> Vec<usize> {
    let mut decoder = LogDecoder::new();
    let mut input = BytesMut::from(file);
    // The first record follows the 16-byte file header.
    let mut boundaries = vec![16];
    while decoder.decode(&mut input).unwrap().is_some() {
        boundaries.push(usize::try_from(decoder.offset()).unwrap());
    }
    boundaries
}

fn read_file(release: &str, name: &str) -> Vec<u8> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/storage").join(release).join(name)).unwrap()
}

fn records(release: &str) -> Vec<LogRecord> {
    let names: &[&str] = match release {
        V3_4 => &["log.1", "log.16"],
        FOLLOWER => &["log.100000001", "log.100000004", "log.200000001", "log.300000001"],
        _ => &["log.1"],
    };
    let items = names.iter().flat_map(|name| {
        let (items, end) = decode_log(&read_file(release, name));
        assert_eq!(end, Ok(()));
        items
    });
    let record = |item| match item {
        LogItem::Record(record) => record,
        LogItem::Damaged(error) => panic!("{error}"),
    };
    items.map(record).collect()
}

/// Returns the decoded items, and the error that stopped the decoder, if any.
fn decode_log(file: &[u8]) -> (Vec<LogItem>, Result<(), StorageError>) {
    let mut decoder = LogDecoder::new();
    let mut input = BytesMut::from(file);
    let mut items = Vec::new();
    loop {
        match decoder.decode(&mut input) {
            Ok(Some(item)) => items.push(item),
            Ok(None) => return (items, decoder.finish(&input)),
            Err(error) => return (items, Err(error)),
        }
    }
}

fn decode_snapshot(file: &[u8]) -> Result<(Tree, SnapshotEnd), StorageError> {
    let mut decoder = SnapshotDecoder::new();
    let mut input = BytesMut::from(file);
    let mut tree = Tree::of_snapshot(Scope::All);
    while let Some(item) = decoder.decode(&mut input)? {
        tree.add(item).map_err(|kind| StorageError { offset: decoder.offset(), kind })?;
    }
    Ok((tree, decoder.finish(&input)?))
}
