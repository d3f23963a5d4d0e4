//! Names of keytabs and ticket caches, as the system's GSSAPI library takes them.

use std::{
    ffi::{CStr, CString, OsStr, OsString},
    fmt, fs,
    hash::{BuildHasher, RandomState},
    os::unix::ffi::OsStrExt,
    path::Path,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use crate::ffi::CredentialStore;

/// The name of a keytab or a ticket cache, with its type: `FILE:/etc/app.keytab`, `KCM:1000`.
#[derive(Clone, Debug)]
pub(crate) struct StoreName(OsString);

impl StoreName {
    /// Prefixes a plain path with `FILE:`. Otherwise the library would read `dir/a:b` as the name
    /// `b` of the type `dir/a`. A name that starts with letters and a colon already has a type.
    pub(crate) fn new(name: &OsStr) -> Self {
        let has_type = name.as_bytes().iter().find(|byte| !byte.is_ascii_alphabetic()) == Some(&b':');
        let mut full = OsString::from(if has_type { "" } else { "FILE:" });
        full.push(name);
        Self(full)
    }

    pub(crate) fn path(&self) -> Option<&Path> {
        self.0.as_bytes().strip_prefix(b"FILE:").map(|path| Path::new(OsStr::from_bytes(path)))
    }

    /// Returns whether the names are equal, or resolve to the same file.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let file = |name: &Self| fs::canonicalize(name.path()?).ok();
        self.0 == other.0 || file(self).is_some_and(|path| Some(path) == file(other))
    }

    /// Returns `None` if the name contains NUL.
    pub(crate) fn to_c_string(&self) -> Option<CString> {
        CString::new(self.0.as_bytes()).ok()
    }
}

impl fmt::Display for StoreName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.to_string_lossy())
    }
}

/// A ticket cache in the memory of the process. It gets its name when it is first used.
#[derive(Debug, Default)]
pub(crate) struct MemoryCache(OnceLock<CString>);

impl MemoryCache {
    pub(crate) fn is_unused(&self) -> bool {
        self.0.get().is_none()
    }

    pub(crate) fn name(&self) -> &CStr {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        self.0.get_or_init(|| {
            // The random part keeps names unique if the process links a second version of this
            // crate, which has its own `COUNT`.
            let random = RandomState::new().hash_one(());
            let name = format!("MEMORY:zk-gssapi-{}-{random:x}", COUNT.fetch_add(1, Ordering::Relaxed));
            CString::new(name).expect("the name has no NUL")
        })
    }
}

/// Destroys the cache. Otherwise the library would keep the tickets until the process ends.
impl Drop for MemoryCache {
    fn drop(&mut self) {
        let Some(name) = self.0.get() else { return };
        if let Some(store) = CredentialStore::get() {
            store.destroy(name);
        }
    }
}
