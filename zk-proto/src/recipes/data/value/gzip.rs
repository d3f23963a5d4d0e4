//! Values compressed with gzip.

use std::io::{Read, Write};

use bytes::Bytes;
use flate2::{Compression, bufread::MultiGzDecoder, write::GzEncoder};

use super::{CodecError, ValueCodec, codec::is_gzip};

const DEFAULT_MAX_UNPACKED_BYTES: usize = 16 << 20;

/// Compresses the data of another codec with gzip, in the format of Curator's `compressed()` and
/// `decompressed()`.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{Gzip, SharedValue, Utf8, ValueCodec};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let routes = SharedValue::new(&client, "/app/routes", Gzip::new(Utf8))?;
/// routes.set(&"/orders 10.0.0.1".to_owned()).await?;
///
/// let (data, _) = client.get_data("/app/routes").await?;
/// assert_eq!(Gzip::new(Utf8).read(&data)?, "/orders 10.0.0.1");
/// # Ok(())
/// # }
/// ```
///
/// Data that is not gzip is an error, and so is a node without data.
#[doc(alias = "compressed")]
#[derive(Clone, Copy, Debug)]
pub struct Gzip<C> {
    inner: C,
    max_unpacked_bytes: usize,
}

impl<C> Gzip<C> {
    /// Creates a codec that compresses what `inner` writes.
    pub const fn new(inner: C) -> Self {
        Self { inner, max_unpacked_bytes: DEFAULT_MAX_UNPACKED_BYTES }
    }

    /// Limits the size of the data before compression. Default: 16 MiB.
    ///
    /// A node of 1 MiB can unpack to 1 GiB, so reading stops at the limit.
    /// [`try_write`](ValueCodec::try_write), which recipes use, refuses a value that could not be
    /// read back.
    #[must_use]
    pub const fn max_unpacked_bytes(mut self, limit: usize) -> Self {
        self.max_unpacked_bytes = limit;
        self
    }

    fn unpack(&self, data: &Bytes) -> Result<Bytes, CodecError> {
        if !is_gzip(data) {
            return Err(CodecError::new("the data is not gzip"));
        }
        let mut unpacked = Vec::new();
        // Like Java, accept several concatenated gzip members. Read one byte more than the limit,
        // so that `check_size` notices an excess.
        let mut decoder = MultiGzDecoder::new(&data[..]).take((self.max_unpacked_bytes as u64).saturating_add(1));
        decoder
            .read_to_end(&mut unpacked)
            .map_err(|error| CodecError::new(format!("the gzip data is damaged: {error}")))?;
        self.check_size(&unpacked)?;
        Ok(unpacked.into())
    }

    fn check_size(&self, unpacked: &[u8]) -> Result<(), CodecError> {
        let limit = self.max_unpacked_bytes;
        if unpacked.len() > limit {
            return Err(CodecError::new(format!(
                "the unpacked data has more than {limit} bytes (`max_unpacked_bytes`)"
            )));
        }
        Ok(())
    }
}

impl<C: ValueCodec> ValueCodec for Gzip<C> {
    type Value = C::Value;

    fn read(&self, data: &Bytes) -> Result<C::Value, CodecError> {
        self.inner.read(&self.unpack(data)?)
    }

    fn write(&self, value: &C::Value) -> Bytes {
        pack(&self.inner.write(value))
    }

    fn try_write(&self, value: &C::Value) -> Result<Bytes, CodecError> {
        let unpacked = self.inner.try_write(value)?;
        self.check_size(&unpacked)?;
        Ok(pack(&unpacked))
    }

    fn try_rewrite(&self, old: &Bytes, value: &C::Value) -> Result<Bytes, CodecError> {
        let Ok(old) = self.unpack(old) else { return self.try_write(value) };
        let unpacked = self.inner.try_rewrite(&old, value)?;
        self.check_size(&unpacked)?;
        Ok(pack(&unpacked))
    }
}

/// Compresses without a timestamp, so equal values give equal data.
fn pack(data: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(data).and_then(|()| encoder.finish()).expect("writing to a vector does not fail").into()
}
