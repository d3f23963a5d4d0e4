//! Temporary directories for the files of test servers.

use std::io;

use tempfile::{Builder, TempDir};

/// Creates a directory that only this user may access, because it can hold keys. On Windows, each
/// user has a temporary directory of their own.
pub(crate) fn private_temp_dir() -> io::Result<TempDir> {
    let mut builder = Builder::new();
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    builder.prefix("zk-testing-").tempdir()
}
