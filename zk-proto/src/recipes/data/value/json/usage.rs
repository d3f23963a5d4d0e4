//! A deserializer that records in each [`Node`] what the type does with it.
//!
//! `serde_json` decodes the scalars and the keys, so they mean the same as in a plain read. The
//! crate `serde_ignored` would not do: it does not report which values a type has buffered.

use std::{fmt, slice};

use serde::de::{
    DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor, value::MapAccessDeserializer,
};
use serde_json::{Error, de::StrRead};

use super::tree::{Child, Kind, Node, Usage};

/// Implements methods of `Deserializer` by those of `self.inner()`.
macro_rules! forward {
    ($($method:ident$(($($argument:ident: $type:ty),*))?)*) => {$(
        fn $method<V: Visitor<'de>>(self, $($($argument: $type,)*)? visitor: V) -> Result<V::Value, Self::Error> {
            self.inner().$method($($($argument,)*)? visitor)
        }
    )*};
}

macro_rules! forward_scalars {
    () => {
        forward! {
            deserialize_bool deserialize_char deserialize_f32 deserialize_f64
            deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
            deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
            deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
            deserialize_unit deserialize_unit_struct(name: &'static str)
        }
    };
}

/// Decodes a node, and sets the [`Usage`] of everything in it.
#[derive(Clone, Copy)]
pub(super) struct Recorder<'de>(pub(super) &'de Node<'de>);

impl<'de> Recorder<'de> {
    fn inner(self) -> serde_json::Deserializer<StrRead<'de>> {
        serde_json::Deserializer::from_str(self.0.text)
    }

    fn visit_children<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let children = self.0.children.iter();
        match self.0.kind {
            Kind::Scalar => self.inner().deserialize_any(visitor),
            Kind::List => visitor.visit_seq(Elements(children)),
            Kind::Object => self.inner().deserialize_map(ObjectVisitor { visitor, children, is_enum: false }),
        }
    }
}

impl<'de> Deserializer<'de> for Recorder<'de> {
    type Error = Error;

    forward_scalars!();
    forward!(deserialize_identifier);

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.usage.set(Usage::Buffered);
        self.inner().deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.usage.set(Usage::Ignored);
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.text == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        // `RawValue` asks for its text with such a name.
        if name.starts_with("$serde_json") {
            return self.inner().deserialize_newtype_struct(name, visitor);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.visit_children(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.visit_children(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.visit_children(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.visit_children(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.visit_children(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.0.kind != Kind::Object {
            return self.inner().deserialize_enum(name, variants, visitor);
        }
        self.inner().deserialize_map(ObjectVisitor { visitor, children: self.0.children.iter(), is_enum: true })
    }
}

type Children<'de> = slice::Iter<'de, Child<'de>>;

struct Elements<'de>(Children<'de>);

impl<'de> SeqAccess<'de> for Elements<'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.0.next().map(|element| seed.deserialize(Recorder(&element.value))).transpose()
    }
}

/// Passes [`Fields`] to the type's visitor.
struct ObjectVisitor<'de, V> {
    visitor: V,
    children: Children<'de>,
    is_enum: bool,
}

impl<'de, V: Visitor<'de>> Visitor<'de> for ObjectVisitor<'de, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.visitor.expecting(f)
    }

    fn visit_map<A: MapAccess<'de>>(self, keys: A) -> Result<V::Value, A::Error> {
        let fields = Fields { keys, children: self.children, is_struct: false };
        if self.is_enum {
            self.visitor.visit_enum(MapAccessDeserializer::new(fields))
        } else {
            self.visitor.visit_map(fields)
        }
    }
}

/// Takes the keys from `serde_json`, and the values from the tree.
struct Fields<'de, A> {
    keys: A,
    children: Children<'de>,
    /// Whether the keys are the names of fields. A struct with a flattened field asks for a map, so
    /// only its keys tell it from one.
    is_struct: bool,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Fields<'de, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.keys.next_key_seed(Key { inner: seed, is_identifier: &mut self.is_struct })
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.keys.next_value::<IgnoredAny>()?;
        let node = &self.children.next().ok_or_else(|| A::Error::custom("a value without a key"))?.value;
        let value = seed.deserialize(Recorder(node)).map_err(A::Error::custom)?;
        if !self.is_struct && node.usage.get() == Usage::Buffered {
            node.usage.set(Usage::BufferedEntry);
        }
        Ok(value)
    }
}

/// Wraps the seed of a key and then its deserializer, to see whether it is read as an identifier.
struct Key<'a, T> {
    inner: T,
    is_identifier: &'a mut bool,
}

impl<T> Key<'_, T> {
    fn inner(self) -> T {
        self.inner
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Key<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(Key { inner: deserializer, is_identifier: self.is_identifier })
    }
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Key<'_, D> {
    type Error = D::Error;

    forward_scalars!();
    forward! {
        deserialize_any deserialize_ignored_any deserialize_option deserialize_seq deserialize_map
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        *self.is_identifier = true;
        self.inner.deserialize_identifier(visitor)
    }
}
