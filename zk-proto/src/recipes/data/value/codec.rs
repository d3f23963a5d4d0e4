//! Codecs: how a value is encoded as the data of a node.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use crate::client::{Error, ErrorKind};

/// Encodes and decodes a value as the data of a node.
///
/// ```
/// use bytes::Bytes;
/// # use zk_proto::recipes::{CodecError, ValueCodec};
///
/// /// A limit from 1 to 100, in decimal.
/// struct Limit;
///
/// impl ValueCodec for Limit {
///     type Value = u8;
///
///     fn read(&self, data: &Bytes) -> Result<u8, CodecError> {
///         let text = std::str::from_utf8(data).map_err(CodecError::new)?;
///         let limit: u8 = text.trim().parse().map_err(CodecError::new)?;
///         if !(1..=100).contains(&limit) {
///             return Err(CodecError::new(format!("{limit} is not between 1 and 100")));
///         }
///         Ok(limit)
///     }
///
///     fn write(&self, limit: &u8) -> Bytes {
///         limit.to_string().into()
///     }
/// }
/// ```
///
/// The client's driver also calls the codec, so its functions must not block or compute for long.
/// If `read` panics there, the view treats the data as rejected.
///
/// A recipe reads its data back before it writes. If `read` rejects that data, the call fails with
/// [`ErrorKind::NotAValue`], so `Limit` also keeps a program from storing 0.
///
/// Implement this trait for your own format or validation, or use a built-in codec. With the
/// feature `json`, `Json::<Settings>::new()` is a codec for any type that `serde` can serialize and
/// deserialize. With the feature `gzip`, `Gzip::new(codec)` compresses the data of another codec.
/// To decode data that you have read yourself, import this trait, and call `codec.read(&data)`.
pub trait ValueCodec: Send + Sync + 'static {
    /// The type of the values.
    type Value: Send + Sync + 'static;

    /// Decodes a value.
    ///
    /// # Errors
    ///
    /// When the data does not contain a valid value.
    fn read(&self, data: &Bytes) -> Result<Self::Value, CodecError>;

    /// Encodes a value.
    fn write(&self, value: &Self::Value) -> Bytes;

    /// Like `write`, but can fail, as JSON does for some types. Recipes call this function instead
    /// of `write`.
    ///
    /// # Errors
    ///
    /// When the value cannot be encoded.
    fn try_write(&self, value: &Self::Value) -> Result<Bytes, CodecError> {
        Ok(self.write(value))
    }

    /// Like `try_write`, for a value that was computed from the data `old`. `update`,
    /// `compare_and_set` and `set_in` call it, so that a codec can keep what its type does not know.
    /// A codec that wraps another should pass this call on.
    ///
    /// # Errors
    ///
    /// When the value cannot be encoded, or only by losing a part of `old`.
    fn try_rewrite(&self, old: &Bytes, value: &Self::Value) -> Result<Bytes, CodecError> {
        _ = old;
        self.try_write(value)
    }
}

/// The reason why data does not contain a valid value, or why a value cannot be encoded.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct CodecError {
    why: String,
    /// Whether `why` is known to quote no value, so that the client may log it.
    is_redacted: bool,
}

impl CodecError {
    /// Creates an error with a reason.
    pub fn new(why: impl ToString) -> Self {
        Self { why: why.to_string(), is_redacted: false }
    }

    /// Creates an error whose reason quotes no value.
    #[cfg(feature = "json")]
    pub(super) fn redacted(why: String) -> Self {
        Self { why, is_redacted: true }
    }

    /// Returns the reason, unless it may quote a secret.
    pub(in crate::recipes) fn reason_for_log(&self) -> Option<String> {
        self.is_redacted.then(|| self.why.clone())
    }

    /// Turns an error of `read` into the reason for refusing a write.
    pub(super) fn for_written_value(self) -> Self {
        Self::new(format!("the codec could not read the new value back: {self}"))
    }

    /// Returns the error of a call that could not encode its value.
    pub(in crate::recipes) fn into_write_error(self) -> Error {
        ErrorKind::NotAValue(format!("cannot encode the value: {self}").into()).into()
    }
}

/// Returns the error of a call that could not decode a node's data.
impl From<CodecError> for Error {
    fn from(error: CodecError) -> Self {
        ErrorKind::NotAValue(format!("cannot decode the data: {error}").into()).into()
    }
}

/// Encodes a value for a write. `old` is the data that it was computed from.
pub(in crate::recipes) fn encode<C: ValueCodec>(
    codec: &C,
    old: Option<&Bytes>,
    value: &C::Value,
) -> Result<Bytes, Error> {
    let data = match old {
        Some(old) => codec.try_rewrite(old, value),
        None => codec.try_write(value),
    };
    if_readable(data.map_err(CodecError::into_write_error)?, |data| codec.read(data))
}

/// Returns `data` if `read` accepts it. Other data would replace a good value, and keep every new
/// process from loading.
pub(in crate::recipes) fn if_readable<D, T>(
    data: D,
    read: impl FnOnce(&D) -> Result<T, CodecError>,
) -> Result<D, Error> {
    reject_on_panic(|| read(&data)).map_err(|error| error.for_written_value().into_write_error())?;
    Ok(data)
}

/// Runs a codec in a view's task. A panic would end the task, and the view would never show the
/// corrected data. The message is left to the panic hook.
pub(in crate::recipes) fn reject_on_panic<T>(read: impl FnOnce() -> Result<T, CodecError>) -> Result<T, CodecError> {
    catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|_| Err(CodecError::new("the codec has panicked")))
}

/// Returns whether data begins as gzip does (RFC 1952).
#[cfg(any(feature = "gzip", feature = "json"))]
pub(super) fn is_gzip(data: &[u8]) -> bool {
    data.starts_with(&[0x1F, 0x8B])
}

/// Plain bytes, as Curator's `SharedValue`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Raw;

impl ValueCodec for Raw {
    type Value = Bytes;

    fn read(&self, data: &Bytes) -> Result<Bytes, CodecError> {
        Ok(data.clone())
    }

    fn write(&self, value: &Bytes) -> Bytes {
        value.clone()
    }
}

/// Text in UTF-8.
#[derive(Clone, Copy, Debug, Default)]
pub struct Utf8;

impl ValueCodec for Utf8 {
    type Value = String;

    fn read(&self, data: &Bytes) -> Result<String, CodecError> {
        std::str::from_utf8(data).map(str::to_owned).map_err(CodecError::new)
    }

    fn write(&self, value: &String) -> Bytes {
        Bytes::copy_from_slice(value.as_bytes())
    }
}

/// A big-endian 32-bit number, as Curator's `SharedCount`, and kazoo's `Counter` with
/// `support_curator`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count;

impl ValueCodec for Count {
    type Value = i32;

    fn read(&self, data: &Bytes) -> Result<i32, CodecError> {
        let bytes = <[u8; 4]>::try_from(&**data);
        bytes.map(i32::from_be_bytes).map_err(|_| CodecError::new(format!("{} bytes instead of 4", data.len())))
    }

    fn write(&self, value: &i32) -> Bytes {
        Bytes::copy_from_slice(&value.to_be_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_codec_reads_what_it_writes_and_explains_invalid_data() {
        assert_eq!(Count.write(&7), &b"\0\0\0\x07"[..]);
        assert_eq!(Count.read(&Count.write(&-2)), Ok(-2));
        assert_eq!(Count.read(&"".into()).unwrap_err().to_string(), "0 bytes instead of 4");
        assert_eq!(Utf8.read(&Utf8.write(&"é".into())), Ok("é".into()));
        assert!(Utf8.read(&Bytes::from_static(b"\xFF")).is_err());
        assert_eq!(Raw.read(&Raw.write(&"x".into())), Ok("x".into()));
    }
}
