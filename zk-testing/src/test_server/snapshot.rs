//! Reads the tree of a real server from its snapshot.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use bytes::BytesMut;
use zk_proto::storage::{Scope, SnapshotDecoder, Tree};

const READ_BYTES: usize = 64 * 1024;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const SNAPPY_MAGIC: &[u8] = b"\x82SNAPPY";

/// Reads a snapshot that is not compressed.
pub(super) fn read(path: &Path) -> io::Result<Tree> {
    read_from(path).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

fn read_from(path: &Path) -> io::Result<Tree> {
    let mut file = File::open(path)?;
    let mut decoder = SnapshotDecoder::new();
    let mut input = BytesMut::new();
    let mut tree = Tree::of_snapshot(Scope::All);
    let mut piece = vec![0; READ_BYTES];
    loop {
        let read = file.read(&mut piece)?;
        if read == 0 {
            break;
        }
        input.extend_from_slice(&piece[..read]);
        if decoder.offset() == 0 && (input.starts_with(GZIP_MAGIC) || input.starts_with(SNAPPY_MAGIC)) {
            return Err(invalid_data("it is compressed; \"zk snapshot FILE --unpack\" makes a plain one of it"));
        }
        while let Some(item) = decoder.decode(&mut input).map_err(invalid_data)? {
            tree.add(item).map_err(invalid_data)?;
        }
    }
    decoder.finish(&input).map_err(invalid_data)?;
    Ok(tree)
}

fn invalid_data(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
