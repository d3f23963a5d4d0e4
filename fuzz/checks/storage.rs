//! A transaction log or snapshot decodes to the same items however it is split into chunks, and
//! applying those items to a [`Tree`] does not panic.
//!
//! The input is the file's contents.

use bytes::BytesMut;
use zk_proto::storage::{LogDecoder, LogItem, Scope, SnapshotDecoder, SnapshotEnd, SnapshotItem, StorageError, Tree};

type Log = (Vec<LogItem>, Result<(), StorageError>);
type Snapshot = (Vec<SnapshotItem>, Result<SnapshotEnd, StorageError>);

/// Checks one input, as a log and as a snapshot.
pub fn check(data: &[u8]) {
    let (log, end) = decode_log(data, data.len());
    for chunk_len in [1, 1000] {
        assert_eq!(decode_log(data, chunk_len), (log.clone(), end.clone()), "in chunks of {chunk_len}");
    }
    let (snapshot, end) = decode_snapshot(data, data.len());
    for chunk_len in [1, 1000] {
        assert_eq!(decode_snapshot(data, chunk_len), (snapshot.clone(), end.clone()), "in chunks of {chunk_len}");
    }
    check_replay(&log, snapshot);
}

/// Replays the log on three trees: the snapshot's, one with unknown contents, and a new server's.
fn check_replay(log: &[LogItem], snapshot: Vec<SnapshotItem>) {
    let mut restored = Tree::of_snapshot(Scope::All);
    for item in snapshot {
        _ = restored.add(item);
    }
    for mut tree in [restored, Tree::unknown(Scope::Below("/a".into())), Tree::fresh(Scope::All)] {
        for item in log {
            if let LogItem::Record(record) = item {
                tree.apply(record);
            }
        }
        // Computes version 2 of ZooKeeper's tree digest, only to check that it does not panic.
        tree.digest(2);
        assert!(tree.nodes().all(|(path, node)| node.client_stat().data_length >= 0 && tree.get(path) == Some(node)));
    }
}

fn decode_log(data: &[u8], chunk_len: usize) -> Log {
    let mut decoder = LogDecoder::new();
    let mut input = BytesMut::new();
    let mut items = Vec::new();
    for chunk in data.chunks(chunk_len.max(1)) {
        input.extend_from_slice(chunk);
        loop {
            match decoder.decode(&mut input) {
                Ok(Some(item)) => items.push(item),
                Ok(None) => break,
                Err(error) => return (items, Err(error)),
            }
        }
    }
    let end = decoder.finish(&input);
    (items, end)
}

fn decode_snapshot(data: &[u8], chunk_len: usize) -> Snapshot {
    let mut decoder = SnapshotDecoder::new();
    let mut input = BytesMut::new();
    let mut items = Vec::new();
    for chunk in data.chunks(chunk_len.max(1)) {
        input.extend_from_slice(chunk);
        loop {
            match decoder.decode(&mut input) {
                Ok(Some(item)) => items.push(item),
                Ok(None) => break,
                Err(error) => return (items, Err(error)),
            }
        }
    }
    let end = decoder.finish(&input);
    (items, end)
}
