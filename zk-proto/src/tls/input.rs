//! Loads the certificates, keys and passwords of a TLS configuration, from files or from memory.

use core::{fmt, time::Duration};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::pki_types::pem::PemObject;

use super::{
    TlsError,
    pem::{self, Kind},
};
use crate::system;

/// The size limit of a key store or PEM file. Java's `cacerts` has less than 200 KiB.
pub(super) const MAX_FILE_BYTES: usize = 4 << 20;

/// A file, or bytes that the caller has given.
#[derive(Clone)]
pub(super) enum Input {
    File(PathBuf),
    /// A description for messages, and the bytes.
    Given(&'static str, Arc<[u8]>),
}

/// The contents of files at one time.
#[derive(Clone)]
pub(super) struct LoadedFiles {
    pub(super) contents: BTreeMap<PathBuf, Vec<u8>>,
    /// The pipes and devices among the files, which give their contents only once.
    pipes: BTreeSet<PathBuf>,
    /// How long to wait for a pipe. `None` for reloads, which must not block the event loop.
    timeout: Option<Duration>,
    /// The base of relative paths. The program may change its working directory before a reload.
    folder: PathBuf,
}

impl Input {
    /// Returns how messages name this input.
    pub(super) fn description(&self) -> String {
        match self {
            Self::File(path) if is_file_contents(path) => "the text given as the name of a file".into(),
            Self::File(path) => without_password(path).display().to_string(),
            Self::Given(what, _) => format!("the {what} given"),
        }
    }

    /// Returns the contents. A file must have been loaded into `files`.
    pub(super) fn contents<'a>(&'a self, files: &'a LoadedFiles) -> &'a [u8] {
        match self {
            Self::File(path) => files.contents.get(path).map_or(&[], Vec::as_slice),
            Self::Given(_, contents) => contents,
        }
    }

    /// Reads all PEM objects of a kind, at least one.
    pub(super) fn parse_pem<T: PemObject>(&self, files: &LoadedFiles, kind: Kind) -> Result<Vec<T>, TlsError> {
        pem::read(self.contents(files), kind).map_err(|reason| self.bad_pem(&reason))
    }

    pub(super) fn bad_pem(&self, reason: &dyn fmt::Display) -> TlsError {
        TlsError::BadPem { place: self.description(), reason: reason.to_string() }
    }
}

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.description().fmt(f)
    }
}

impl LoadedFiles {
    pub(super) fn new(timeout: Duration) -> Self {
        let folder = system::current_folder().unwrap_or_default();
        Self { contents: BTreeMap::new(), pipes: BTreeSet::new(), timeout: Some(timeout), folder }
    }

    /// Returns the starting point for reloads. It forgets regular files, so that they are read
    /// again, and keeps the contents of pipes, which cannot be.
    pub(super) fn for_reloads(mut self) -> Self {
        self.contents.retain(|path, _| self.pipes.contains(path));
        Self { timeout: None, ..self }
    }

    /// Reads an input of at most `limit` bytes, if it is a file that was not read yet.
    pub(super) fn load(&mut self, input: &Input, limit: usize) -> Result<(), TlsError> {
        let Input::File(path) = input else { return Ok(()) };
        if self.contents.contains_key(path) {
            return Ok(());
        }
        let contents = match self.read(path, limit) {
            Ok(contents) => contents,
            // Users often pass a file's text in place of its path. Accept that, because an
            // `Unreadable` error would print the text, which may be a private key.
            Err(_) if is_file_contents(path) => path.as_os_str().as_encoded_bytes().into(),
            Err(error) => return Err(TlsError::Unreadable { path: without_password(path), error }),
        };
        self.contents.insert(path.clone(), contents);
        Ok(())
    }

    fn read(&mut self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        let full_path = self.folder.join(path);
        if system::is_regular(&full_path)? {
            // The timeout applies only to pipes and devices.
            return read_limited(&full_path, limit, Duration::ZERO);
        }
        // Only the first load reads pipes. A reload fails here.
        let timeout = self.timeout.ok_or_else(|| io::Error::other("it is no longer a regular file"))?;
        self.pipes.insert(path.into());
        let contents = read_limited(path, limit, timeout)?;
        // An empty pipe would look like an empty password. Only `/dev/null` may mean that.
        if contents.is_empty() && path != Path::new("/dev/null") {
            return Err(io::Error::other(
                "the pipe is empty: its writer has failed, or it was read before; use a file",
            ));
        }
        Ok(contents)
    }
}

fn read_limited(path: &Path, limit: usize, timeout: Duration) -> io::Result<Vec<u8>> {
    // `read_file` returns one extra byte if the file exceeds the limit.
    let contents = system::read_file(path, limit, timeout)?;
    if contents.len() > limit {
        return Err(io::Error::new(ErrorKind::FileTooLarge, format!("it is larger than the limit of {limit} bytes")));
    }
    Ok(contents)
}

/// Redacts a file name that accidentally includes the next setting, as in
/// `a.jks -Dkey.password=secret`.
fn without_password(path: &Path) -> PathBuf {
    let name = path.to_string_lossy();
    match name.to_ascii_lowercase().find("password=") {
        Some(start) => format!("{}…", &name[..start + "password=".len()]).into(),
        None => path.into(),
    }
}

/// Returns whether a supposed file name is really PEM text, or a key or key store in Base64.
pub fn is_file_contents(path: &Path) -> bool {
    pem::looks_like_contents(path.as_os_str().as_encoded_bytes())
}
