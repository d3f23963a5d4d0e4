//! A log or a snapshot contains the same records in pieces of any size, and these can be applied.

use bytes::BytesMut;
use zk_proto::storage::{LogDecoder, LogItem, Scope, SnapshotDecoder, SnapshotEnd, SnapshotItem, StorageError, Tree};

/// What a log consists of, and how it ends.
type Log = (Vec<LogItem>, Result<(), StorageError>);
/// What a snapshot consists of, and how it ends.
type Snapshot = (Vec<SnapshotItem>, Result<SnapshotEnd, StorageError>);

/// Checks one input, as a log and as a snapshot.
pub fn check(data: &[u8]) {
    let (items, end) = log(data, data.len());
    for piece in [1, 1000] {
        assert_eq!(log(data, piece), (items.clone(), end.clone()), "in pieces of {piece}");
    }
    let (nodes, end) = snapshot(data, data.len());
    for piece in [1, 1000] {
        assert_eq!(snapshot(data, piece), (nodes.clone(), end.clone()), "in pieces of {piece}");
    }

    let mut read = Tree::of_snapshot(Scope::All);
    nodes.into_iter().for_each(|item| _ = read.add(item));
    for mut tree in [read, Tree::unknown(Scope::Below("/a".into())), Tree::fresh(Scope::All)] {
        for item in &items {
            if let LogItem::Record(record) = item {
                tree.apply(record);
            }
        }
        tree.digest(2);
        assert!(tree.nodes().all(|(path, node)| node.client_stat().data_length >= 0 && tree.get(path) == Some(node)));
    }
}

fn log(data: &[u8], piece: usize) -> Log {
    let mut decoder = LogDecoder::new();
    let mut input = BytesMut::new();
    let mut items = Vec::new();
    for piece in data.chunks(piece.max(1)) {
        input.extend_from_slice(piece);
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

fn snapshot(data: &[u8], piece: usize) -> Snapshot {
    let mut decoder = SnapshotDecoder::new();
    let mut input = BytesMut::new();
    let mut items = Vec::new();
    for piece in data.chunks(piece.max(1)) {
        input.extend_from_slice(piece);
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
