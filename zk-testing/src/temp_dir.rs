//! Temporary directories for the files of test servers.

use std::{
    env,
    fs::{self, DirBuilder},
    hash::{BuildHasher, Hasher, RandomState},
    io,
    path::{Path, PathBuf},
    process,
};

/// A directory with a random name. Dropping this deletes it with its contents.
#[derive(Debug)]
pub(crate) struct TempDir {
    path: PathBuf,
}

impl TempDir {
    /// Creates a new directory that only this user may access.
    pub(crate) fn new() -> io::Result<Self> {
        loop {
            let random = RandomState::new().build_hasher().finish();
            let name = format!("zk-testing-{}-{random:016x}", process::id());
            let path = env::temp_dir().join(name);
            match private_directories().create(&path) {
                Ok(()) => return Ok(Self { path }),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        // A destructor cannot report an error. Files that remain are in the system's temporary
        // directory.
        let _ = fs::remove_dir_all(&self.path);
    }
}

#[cfg(unix)]
fn private_directories() -> DirBuilder {
    let mut builder = DirBuilder::new();
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder
}

/// On Windows, each user has a temporary directory of their own.
#[cfg(not(unix))]
fn private_directories() -> DirBuilder {
    DirBuilder::new()
}
