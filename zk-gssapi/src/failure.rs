//! Why an exchange failed.

use std::{fmt, io, path::PathBuf};

use libgssapi::error::Error;

/// The library's numbers of the errors `KRB5_REALM_CANT_RESOLVE` and `KRB5_KDC_UNREACH`.
const UNREACHABLE: [i32; 2] = [-1_765_328_164, -1_765_328_228];

pub(crate) enum Failure {
    /// An error of the library, and the failed operation.
    Library(&'static str, Error),
    Ours(&'static str),
    UnreadableKeytab(PathBuf, io::Error),
    /// The keytab has no key for the principal.
    NoKey(PathBuf),
    /// The library takes names only from the environment, which lacks these assignments.
    MissingVariables(Vec<String>),
}

impl Failure {
    /// Returns whether a later attempt may succeed.
    pub(crate) fn is_passing(&self) -> bool {
        matches!(self, Self::Library(_, error) if UNREACHABLE.contains(&(error.minor as i32)))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Library(what, error) => write!(f, "{what}: {error}"),
            Self::Ours(what) => f.write_str(what),
            Self::UnreadableKeytab(path, error) => write!(f, "cannot read the keytab {}: {error}", path.display()),
            Self::NoKey(path) => write!(f, "{} is not a keytab with a key of the principal", path.display()),
            Self::MissingVariables(assignments) => {
                f.write_str("this system's library takes a keytab or a ticket cache only from the environment: ")?;
                write!(f, "start the program with {}", assignments.join(" "))
            }
        }
    }
}
