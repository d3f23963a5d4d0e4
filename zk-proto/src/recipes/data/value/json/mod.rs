//! Values as JSON. `rewrite` writes a changed value into the text that it was read from.

mod optional_floats;
mod patch;
mod rewrite;
mod tree;
mod unknown_fields;
mod usage;

use alloc::{borrow::Cow, collections::BTreeMap};
use core::{fmt, marker::PhantomData};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Error, Map, Value, value::RawValue};

use self::rewrite::rewrite;
use super::{CodecError, ValueCodec, codec::is_gzip};
use crate::recipes::{
    data::release::{ReleaseCodec, Settings},
    reporting::json_error::redacted,
};

/// Encodes values as JSON, using `serde`. Use it for [`SharedValue`](super::SharedValue),
/// [`SharedMap`](crate::recipes::SharedMap) and [`ConfigReleases`](crate::recipes::ConfigReleases),
/// and for data that a program reads and writes itself.
///
/// It writes UTF-8. It reads UTF-8, and UTF-16 that has a byte-order mark. For a type that has
/// only `Deserialize`, use [`FromJson`].
///
/// `ConfigReleases` publishes a configuration as a release, a map of named settings. Each field
/// of the value becomes one setting.
///
/// JSON has no infinity and no NaN, so a recipe's write of one fails with
/// [`NotAValue`](crate::client::ErrorKind::NotAValue).
///
/// ```
/// use serde::{Deserialize, Serialize};
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{Json, SharedValue, ValueCodec};
/// #[derive(Deserialize, Serialize)]
/// struct Limits {
///     rate: u32,
/// }
///
/// # async fn example(client: Client) -> Result<(), Error> {
/// let limits = SharedValue::new(&client, "/app/limits", Json::<Limits>::new())?;
/// limits.set(&Limits { rate: 100 }).await?;
///
/// let (data, _) = client.get_data("/app/limits").await?;
/// let limits: Limits = Json::new().read(&data)?;
/// assert_eq!(limits.rate, 100);
/// # Ok(())
/// # }
/// ```
///
/// # What an update changes
///
/// [`update`](super::SharedValue::update), `compare_and_set`, `set_in` after `get_in`, and
/// [`publish_after`](crate::recipes::ConfigReleases::publish_after) write only what the program has
/// changed. The rest keeps its stored text, and gains no default. `set` and `publish` replace
/// everything, so use them to remove a field that the type no longer writes.
///
/// A stored field that the type does not have, such as one of a newer version of the program, is
/// unknown. It stays with its object, and is removed with it. The key identifies an object, even
/// if the update assigns a new one, or another variant that only adds or only omits fields. In a
/// list, only the unchanged value identifies an element.
///
/// A write fails with [`NotAValue`](crate::client::ErrorKind::NotAValue), and names the unknown
/// field, if it would:
///
/// * change or replace a list element that has one, or remove one of several elements that differ
///   only in such fields;
/// * both remove a known field from an object that has one and add another, as a change of the
///   variant does;
/// * move an object so that it would lose one or get another object's, or overwrite the field.
///
/// An edit of a string counts as a move if it gives one object the whole value that another object
/// loses; make such edits in two writes. Any other assignment to a key is an edit of that key's
/// object, which keeps its unknown fields. To replace the object, remove it first.
///
/// After such an error, add the field to the type, or remove the old object in a write of its own. Adding, removing
/// and reordering elements work as usual.
///
/// A changed list element is written anew, and a set may be written in another order. If the
/// program changes a field that is stored under an alias, or a map key that is spelled differently,
/// the old value shows which stored name is meant. If it does not, that object gets all of its
/// fields as the type writes them, and the write fails if a renamed one contains an unknown field.
/// Inside flattened fields, and enums with an internal tag or none, the codec recognizes only about
/// a dozen such names. It treats further ones as unknown fields.
pub struct Json<T>(PhantomData<fn() -> T>);

impl<T> Json<T> {
    /// Creates a codec for values of the type `T`.
    pub const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<T> Clone for Json<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Json<T> {}

impl<T> Default for Json<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for Json<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Json")
    }
}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> ValueCodec for Json<T> {
    type Value = T;

    fn read(&self, data: &Bytes) -> Result<T, CodecError> {
        FromJson::new().read(data)
    }

    /// # Panics
    ///
    /// When the value cannot be written as JSON: its `Serialize` fails, or it contains a map with
    /// keys that are not strings, or an `Option` with an infinity or a NaN. Recipes use
    /// [`try_write`](ValueCodec::try_write).
    fn write(&self, value: &T) -> Bytes {
        ValueCodec::try_write(self, value).expect("the value can be written as JSON")
    }

    fn try_write(&self, value: &T) -> Result<Bytes, CodecError> {
        to_text(value).map(Bytes::from)
    }

    fn try_rewrite(&self, old: &Bytes, value: &T) -> Result<Bytes, CodecError> {
        let new = to_text(value)?;
        let Ok(old) = to_utf8(old) else { return Ok(new.into()) };
        rewrite::<T>(&old, &new).map(Bytes::from)
    }
}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> ReleaseCodec for Json<T> {
    type Value = T;

    fn read(&self, settings: &Settings) -> Result<T, CodecError> {
        let mut fields = Map::new();
        for (key, data) in settings {
            let invalid = |reason: &dyn fmt::Display| CodecError::new(format!("{}: {reason}", key.escape_debug()));
            let text = to_utf8(data).map_err(|reason| invalid(&reason))?;
            // Only syntax errors are possible here, and they quote no data.
            let value: Value = serde_json::from_str(&text).map_err(|error| invalid(&error))?;
            fields.insert(key.clone(), value);
        }
        serde_json::from_value(Value::Object(fields)).map_err(redacted_error)
    }

    /// # Panics
    ///
    /// When the value cannot be written as an object in JSON. Recipes use
    /// [`try_write`](ReleaseCodec::try_write).
    fn write(&self, value: &T) -> Settings {
        ReleaseCodec::try_write(self, value).expect("the value is an object in JSON")
    }

    fn try_write(&self, value: &T) -> Result<Settings, CodecError> {
        optional_floats::check(value).map_err(redacted_error)?;
        match serde_json::to_value(value).map_err(redacted_error)? {
            Value::Object(fields) => {
                Ok(fields.into_iter().map(|(key, value)| (key, value.to_string().into())).collect())
            }
            _ => Err(no_fields()),
        }
    }

    fn try_rewrite(&self, old: &Settings, value: &T) -> Result<Settings, CodecError> {
        let Some(old) = to_object(old) else { return ReleaseCodec::try_write(self, value) };
        let text = rewrite::<T>(&old, &to_text(value)?)?;
        let settings: BTreeMap<String, &RawValue> = serde_json::from_str(&text).map_err(|_| no_fields())?;
        Ok(settings.into_iter().map(|(key, value)| (key, value.get().to_owned().into())).collect())
    }
}

fn to_text(value: &impl Serialize) -> Result<String, CodecError> {
    optional_floats::check(value).and_then(|()| serde_json::to_string(value)).map_err(redacted_error)
}

/// Returns the settings as the fields of an object, or `None` if one of them is not JSON.
fn to_object(settings: &Settings) -> Option<String> {
    let field = |(key, data): (&String, &Bytes)| {
        let value = RawValue::from_string(to_utf8(data).ok()?.into_owned()).ok()?;
        Some((key.clone(), value))
    };
    serde_json::to_string(&settings.iter().map(field).collect::<Option<BTreeMap<_, _>>>()?).ok()
}

fn no_fields() -> CodecError {
    CodecError::new("a release needs a value with fields")
}

/// Reads values as [`Json`] does, but needs only `Deserialize`. Use it for nodes that other
/// programs write.
///
/// A call that would write a value fails with [`NotAValue`](crate::client::ErrorKind::NotAValue),
/// so it cannot drop the fields that the type lacks. The codec does not prevent deletes.
pub struct FromJson<T>(PhantomData<fn() -> T>);

impl<T> FromJson<T> {
    /// Creates a codec that reads values of the type `T`.
    pub const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<T> Clone for FromJson<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for FromJson<T> {}

impl<T> Default for FromJson<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for FromJson<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FromJson")
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> ValueCodec for FromJson<T> {
    type Value = T;

    fn read(&self, data: &Bytes) -> Result<T, CodecError> {
        serde_json::from_str(&to_utf8(data).map_err(CodecError::new)?).map_err(redacted_error)
    }

    /// # Panics
    ///
    /// Always. Recipes use [`try_write`](ValueCodec::try_write).
    fn write(&self, value: &T) -> Bytes {
        self.try_write(value).expect("the codec can write")
    }

    fn try_write(&self, _: &T) -> Result<Bytes, CodecError> {
        Err(CodecError::new("the codec `FromJson` only reads; to write, use `Json`"))
    }
}

/// Returns the text in UTF-8 without a byte-order mark.
fn to_utf8(data: &[u8]) -> Result<Cow<'_, str>, &'static str> {
    if is_gzip(data) {
        return Err(
            "the data is gzip, as Curator's `compressed()` writes it: read it with the codec `Gzip` (feature `gzip`)",
        );
    }
    let (text, _, had_errors) = encoding_rs::UTF_8.decode(data);
    if had_errors {
        return Err("the data is neither UTF-8 nor UTF-16 with a byte-order mark");
    }
    if text.contains('\0') {
        return Err("the data has a NUL, which JSON forbids: it may be binary, or UTF-16 without a byte-order mark");
    }
    Ok(text)
}

fn redacted_error(error: Error) -> CodecError {
    /// How serde's own messages begin. Any other is from a type's `Deserialize`, and may quote data.
    const KNOWN: [&str; 7] = [
        "invalid type:",
        "invalid value:",
        "invalid length",
        "unknown variant",
        "unknown field",
        "missing field",
        "duplicate field",
    ];
    let why = redacted(&error);
    let is_known = !error.is_data() || KNOWN.iter().any(|start| why.starts_with(start));
    if is_known { CodecError::redacted(why) } else { CodecError::new(why) }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize, PartialEq, Serialize)]
    struct Login {
        user: String,
        password: String,
    }

    fn login() -> Login {
        Login { user: "bob".into(), password: "4711".into() }
    }

    #[test]
    fn a_value_survives_a_round_trip() {
        let codec = Json::new();
        let data = ValueCodec::write(&codec, &login());
        assert_eq!(data, r#"{"user":"bob","password":"4711"}"#);
        assert_eq!(ValueCodec::read(&codec, &data), Ok(login()));
    }

    #[test]
    fn each_field_is_a_setting_of_a_release() {
        let codec = Json::new();
        let settings = ReleaseCodec::write(&codec, &login());
        assert_eq!(
            settings,
            Settings::from([("password".into(), "\"4711\"".into()), ("user".into(), "\"bob\"".into())])
        );
        assert_eq!(ReleaseCodec::read(&codec, &settings), Ok(login()));
        // A number has no fields.
        assert!(ReleaseCodec::try_write(&Json::new(), &7).is_err());
    }

    /// The value may be a secret, like the password 4711 here.
    #[test]
    fn errors_do_not_contain_the_invalid_value() {
        for (data, expected) in [
            ("{", "EOF while parsing an object at line 1 column 1"),
            (r#"{"user":"bob"}"#, "missing field `password`"),
            (r#"{"user":"bob","password":4711}"#, "invalid type: integer, expected a string at line 1"),
            // The codec cuts the value out of serde's message, up to ", expected ". A value that
            // contains those words must not end the cut early.
            (r#""swordfish, expected 4711""#, "invalid type: string, expected struct Login"),
        ] {
            let error = ValueCodec::read(&Json::<Login>::new(), &data.into()).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("4711"), "{error}");
        }
    }

    #[test]
    fn writing_fails_if_json_cannot_represent_the_value() {
        // A JSON key cannot be a list.
        let keys = BTreeMap::from([(vec![1], 2)]);
        assert!(ValueCodec::try_write(&Json::new(), &keys).is_err());
    }
}
