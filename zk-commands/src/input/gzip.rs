//! `--gzip`: compresses and decompresses node data, in the format of Curator's `compressed()`.

use std::io::Read;

use bytes::Bytes;
use clap::Args;
use flate2::{
    Compression,
    bufread::{GzEncoder, MultiGzDecoder},
};

use super::{file::Limit, node_limit};
use crate::{
    failure::{Exit, Failure},
    options::Options,
};

/// The first bytes of every gzip stream.
pub(super) const GZIP_MAGIC: [u8; 2] = [0x1F, 0x8B];

/// Bounds the decompressed size: a node of 1 MiB can unpack to 1 GiB.
const UNPACKED_LIMIT: Limit = Limit::new(64 << 20, "for unpacked data");

/// Whether a node's data is compressed.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Gzip {
    /// The node holds the data compressed by gzip, at most 64 MiB when unpacked
    #[arg(long)]
    gzip: bool,
}

impl Gzip {
    /// Returns the size limit for the user's input, before any compression.
    pub(crate) fn limit(self, options: &Options) -> Limit {
        if self.gzip { UNPACKED_LIMIT } else { node_limit(options) }
    }

    /// Compresses `data` if `--gzip` is set.
    pub(crate) fn pack(self, data: Vec<u8>) -> Result<Vec<u8>, Failure> {
        if !self.gzip {
            return Ok(data);
        }
        let mut packed = Vec::new();
        GzEncoder::new(&data[..], Compression::default()).read_to_end(&mut packed)?;
        Ok(packed)
    }

    /// Decompresses `data` if `--gzip` is set. Empty data stays empty.
    pub(crate) fn unpack(self, data: Bytes) -> Result<Bytes, Failure> {
        if !self.gzip || data.is_empty() {
            return Ok(data);
        }
        if !data.starts_with(&GZIP_MAGIC) {
            return Err(Failure::new(Exit::Other, "the data is not gzip: leave out --gzip"));
        }
        let unpacked = UNPACKED_LIMIT
            .read(MultiGzDecoder::new(&data[..]))
            .map_err(|error| Failure::new(Exit::Other, format_args!("cannot unpack the data: {error}")))?;
        Ok(unpacked.into())
    }
}
