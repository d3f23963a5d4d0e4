//! `serde` support for texts, permissions and connection settings. Stats, ACLs and ids implement it
//! where they are defined.
//!
//! Ids are numbers, permissions are letters as in ZooKeeper's shell (`cdrwa`), texts are strings,
//! and lists of servers have the format of connect strings. Credentials can be read from a
//! configuration, but not written, so that they cannot leak.

use alloc::string::String;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{AuthInfo, ConnectString, Server, Servers, acl::Perms, wire::Text};

/// Serializes through `Display`, and deserializes through `FromStr`.
macro_rules! as_text {
    ($($type:ty),*) => {$(
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = String::deserialize(deserializer)?;
                text.parse().map_err(de::Error::custom)
            }
        }
    )*};
}

as_text!(ConnectString, Server, Servers, Perms);

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}

impl<'de> Deserialize<'de> for AuthInfo {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Plain {
            scheme: String,
            secret: String,
        }

        // The format's own error would contain the invalid value, which may be a secret.
        let Plain { scheme, secret } = Plain::deserialize(deserializer).map_err(|_| {
            de::Error::custom("bad credentials: expected a scheme and a secret, both as strings, and nothing else")
        })?;
        Ok(Self::new(&scheme, secret.as_bytes()))
    }
}
