//! Settings of a ZooKeeper client from a file, the environment, or the Java client's own files.
//!
//! Each source gives a [`Settings`]. [`Settings::or`] merges two, of which the first takes
//! precedence, and [`Settings::builder`] makes a client builder. The runtime adapters, such as
//! `zk-tokio`, export this crate as `settings`. Their `builder_from_settings` and
//! `builder_from_env` also set the builder's runtime.
//!
//! ```no_run
//! # #[cfg(feature = "toml")]
//! # fn example() -> Result<(), zk_settings::SettingsError> {
//! use zk_settings::Settings;
//!
//! let settings = Settings::from_env()?.or(Settings::from_file("zookeeper.toml")?);
//! let builder = settings.builder()?;
//! # Ok(())
//! # }
//! ```
//!
//! | source | its keys are listed at |
//! |---|---|
//! | TOML, or any self-describing format of serde | [`Settings`] |
//! | the environment | [`Settings::from_env`] |
//! | the properties of the Java client or Kafka | [`Settings::from_properties`] |
//! | `jaas.conf` | [`Sasl::from_jaas`] |
//!
//! A security setting that this client, or this build of it, does not support is an error that
//! names the setting. No error and no `Debug` output contains a password or a key.
//!
//! A file may have at most [`MAX_FILE_BYTES`], and may end its lines with LF, CR LF or CR. With a
//! byte-order mark, it is UTF-8 or UTF-16. Without one, properties are ISO 8859-1, as in Java, and
//! other files are UTF-8. In Java's files, other bytes are an error only in a value that the client
//! uses. Final line breaks are not part of a secret.
//!
//! Relative file names start at the working directory, as in Java. If a file is a pipe, its writer
//! must close it within [`Settings::connect_timeout`], or 10 s if that is not set.
//!
//! # Features
//!
//! One table lists the [features of all crates](zk_proto#features):
//! `zk-proto/docs/features.md` in the repository.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod acl;
mod credentials;
mod environment;
mod error;
mod field;
mod file;
mod java;
mod kerberos;
mod limits;
mod settings;
mod tls;
#[cfg(feature = "toml")]
mod toml_file;
mod unknown_variables;
mod value;

pub use credentials::{Password, Sasl, parse_auth};
pub use error::SettingsError;
pub use file::MAX_FILE_BYTES;
pub use kerberos::{KerberosLogin, KerberosSettings};
pub use limits::LimitSettings;
pub use settings::Settings;
pub use tls::TlsSettings;

/// What the command `zk` shares with this crate. Not part of the API.
#[doc(hidden)]
pub mod internal {
    pub use crate::{
        acl::is_secret_of_kafka,
        file::NOT_TEXT,
        value::{LONGEST_TIME, parse_duration, parse_size},
    };
}
