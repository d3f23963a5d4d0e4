//! Converts the settings of a release to and from a value.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::recipes::data::value::CodecError;

/// Settings by their keys. A key may be any text.
pub type Settings = BTreeMap<String, Bytes>;

/// Converts between a value and the settings of a release.
///
/// A background task calls the codec, so it must not block or compute for long. If `read` panics
/// there, subscribers treat the release as rejected.
///
/// A publisher reads its settings back first. If `read` rejects them, the call fails with
/// [`ErrorKind::NotAValue`](crate::ErrorKind::NotAValue), and publishes nothing.
pub trait ReleaseCodec: Send + Sync + 'static {
    /// The value.
    type Value: Send + Sync + 'static;

    /// Decodes a value.
    ///
    /// # Errors
    ///
    /// When the settings are invalid, or inconsistent with each other.
    fn read(&self, settings: &Settings) -> Result<Self::Value, CodecError>;

    /// Encodes a value.
    fn write(&self, value: &Self::Value) -> Settings;

    /// Like `write`, but may fail. Publishing calls this method, so override it if some values
    /// cannot be encoded, such as a map with keys that JSON does not allow.
    ///
    /// # Errors
    ///
    /// When the value cannot be encoded.
    fn try_write(&self, value: &Self::Value) -> Result<Settings, CodecError> {
        Ok(self.write(value))
    }

    /// Like `try_write`, for a value that was computed from the settings `old`.
    /// [`publish_after`](super::ConfigReleases::publish_after) calls it, so that a codec can keep
    /// what its type does not know. A codec that wraps another should pass this call on.
    ///
    /// # Errors
    ///
    /// When the value cannot be encoded, or only by losing a part of `old`.
    fn try_rewrite(&self, old: &Settings, value: &Self::Value) -> Result<Settings, CodecError> {
        _ = old;
        self.try_write(value)
    }
}

/// Settings without a conversion.
#[derive(Clone, Copy, Debug, Default)]
pub struct RawSettings;

impl ReleaseCodec for RawSettings {
    type Value = Settings;

    fn read(&self, settings: &Settings) -> Result<Settings, CodecError> {
        Ok(settings.clone())
    }

    fn write(&self, settings: &Settings) -> Settings {
        settings.clone()
    }
}
