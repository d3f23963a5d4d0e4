//! Deserializes the fields of settings.
//!
//! Serde's own errors quote a value of the wrong type, which may be a secret. So each field is
//! first read as a `FieldValue`, which accepts any type, and then checked here. The crate-visible
//! functions are for `#[serde(deserialize_with)]`, and return `None` or the default for null.

use std::{fmt, marker::PhantomData, path::PathBuf, time::Duration};

use serde::{
    Deserialize, Deserializer,
    de::{self, Error as _, MapAccess, SeqAccess, Visitor, value::MapAccessDeserializer},
};
use zk_proto::{AuthInfo, ConnectString, record::Acl};

use crate::{
    credentials::{Password, Sasl, parse_auth},
    value,
};

/// A field's value of any type. A table (a TOML table or JSON object) is deserialized as `T`, which
/// by default discards it.
enum FieldValue<T = de::IgnoredAny> {
    Null,
    Text(String),
    /// A number or a boolean, as text.
    Unquoted(String),
    List(Vec<FieldValue>),
    Table(T),
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for FieldValue<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(FieldVisitor(PhantomData))
    }
}

struct FieldVisitor<T>(PhantomData<T>);

/// Implements visitor methods that return their value as `FieldValue::Unquoted`.
macro_rules! unquoted {
    ($($method:ident($type:ty)),*) => {$(
        fn $method<E: de::Error>(self, value: $type) -> Result<Self::Value, E> {
            Ok(FieldValue::Unquoted(value.to_string()))
        }
    )*};
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for FieldVisitor<T> {
    type Value = FieldValue<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a setting")
    }

    unquoted!(visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_i128(i128), visit_u128(u128), visit_f64(f64));

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(FieldValue::Text(text.into()))
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(FieldValue::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(FieldValue::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element()? {
            items.push(item);
        }
        Ok(FieldValue::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, access: A) -> Result<Self::Value, A::Error> {
        T::deserialize(MapAccessDeserializer::new(access)).map(FieldValue::Table)
    }
}

fn parse_scalar<'de, D: Deserializer<'de>, T, E: fmt::Display>(
    deserializer: D,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<T>, D::Error> {
    // The angle brackets select the default type parameter.
    match <FieldValue>::deserialize(deserializer)? {
        FieldValue::Null => Ok(None),
        FieldValue::Text(text) | FieldValue::Unquoted(text) => parse(&text).map(Some).map_err(D::Error::custom),
        FieldValue::List(_) | FieldValue::Table(_) => Err(D::Error::custom("expected a single value")),
    }
}

/// Reads a string or a list of strings.
fn string_list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    let text = |found| match found {
        FieldValue::Text(text) => Ok(text),
        _ => Err(D::Error::custom("expected a string or a list of strings")),
    };
    match <FieldValue>::deserialize(deserializer)? {
        FieldValue::Null => Ok(None),
        FieldValue::List(items) => items.into_iter().map(text).collect::<Result<_, _>>().map(Some),
        found => Ok(Some(vec![text(found)?])),
    }
}

/// Reads `["a", "b"]` or `"a,b"`, and passes `a,b` to `parse`.
fn parse_joined<'de, D: Deserializer<'de>, T, E: fmt::Display>(
    deserializer: D,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<T>, D::Error> {
    string_list(deserializer)?.map(|items| parse(&items.join(","))).transpose().map_err(D::Error::custom)
}

pub(crate) fn table<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(deserializer: D) -> Result<T, D::Error> {
    match FieldValue::deserialize(deserializer)? {
        FieldValue::Null => Ok(T::default()),
        FieldValue::Table(table) => Ok(table),
        _ => Err(D::Error::custom("expected a table of settings")),
    }
}

pub(crate) fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    parse_scalar(deserializer, |text| if text.is_empty() { Err("the value is empty") } else { Ok(text.to_owned()) })
}

pub(crate) fn path<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<PathBuf>, D::Error> {
    Ok(text(deserializer)?.map(PathBuf::from))
}

pub(crate) fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    parse_scalar(deserializer, value::duration)
}

pub(crate) fn size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<usize>, D::Error> {
    parse_scalar(deserializer, value::size)
}

pub(crate) fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<usize>, D::Error> {
    parse_scalar(deserializer, value::count)
}

pub(crate) fn boolean<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    parse_scalar(deserializer, value::boolean)
}

pub(crate) fn sasl<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Sasl>, D::Error> {
    parse_scalar(deserializer, Sasl::parse)
}

pub(crate) fn servers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<ConnectString>, D::Error> {
    parse_joined(deserializer, str::parse)
}

pub(crate) fn acl<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<Acl>>, D::Error> {
    parse_joined(deserializer, Acl::parse_list)
}

pub(crate) fn names<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    Ok(string_list(deserializer)?.map(|items| value::list(&items.join(","))))
}

pub(crate) fn auth<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<AuthInfo>, D::Error> {
    let parse = |text: String| parse_auth(text.as_bytes()).map_err(|error| D::Error::custom(error.reason()));
    string_list(deserializer)?.into_iter().flatten().map(parse).collect()
}

/// Reads `"secret"`, without its final line breaks, or `{ file = "path" }`.
pub(crate) fn password<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Password>, D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct InFile {
        #[serde(deserialize_with = "path")]
        file: Option<PathBuf>,
    }

    // Serde's error is dropped, because it could quote an unknown key that is really a password.
    match FieldValue::deserialize(deserializer) {
        Ok(FieldValue::Null) => Ok(None),
        Ok(FieldValue::Text(text)) => Ok(Some(Password::Text(value::trim_line_breaks(&text).into()))),
        Ok(FieldValue::Table(InFile { file: Some(path) })) => Ok(Some(Password::File(path))),
        // Numbers are refused too: the parser may have changed the spelling of 0123 or 1e3.
        _ => Err(D::Error::custom("expected a password in quotes, or a table with the key `file` alone")),
    }
}
