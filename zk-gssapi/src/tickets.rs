//! Gets the client's Kerberos tickets from the system's GSSAPI library ("the library"), and
//! explains failures. The settings decide where the tickets are stored:
//!
//! * With a named ticket cache, in that cache.
//! * With only a named keytab, in a `MemoryCache` that this crate owns.
//! * With neither, in the user's default cache.
//!
//! `CredentialStore` has the library's functions that open a keytab or cache by name. They are
//! looked up at run time, and `CredentialStore::get` returns `None` if the library lacks them.

use std::{
    env,
    ffi::{CStr, CString, OsString},
    fs::File,
    io::Read,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use libgssapi::{
    credential::{Cred, CredUsage},
    name::Name,
    oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL, OidSet},
};

use crate::{
    failure::Failure,
    ffi::CredentialStore,
    helper::lock,
    store::{MemoryCache, StoreName},
};

/// The minor status `KRB5_FCC_NOFILE`: the cache is empty, and no keytab could fill it.
const NO_CACHE: i32 = -1_765_328_189;

/// The client's principal, and the source of its tickets.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tickets {
    pub(crate) principal: Option<String>,
    pub(crate) keytab: Option<StoreName>,
    pub(crate) cache: Option<StoreName>,
    /// Holds the tickets if the settings name a keytab, but no cache.
    pub(crate) memory: CurrentMemoryCache,
    /// Keeps two threads from overwriting each other's tickets. A caller of `acquire` holds it if
    /// the library may fill the cache from a keytab.
    pub(crate) filling: Arc<Mutex<()>>,
    /// Whether this principal, keytab and cache have ever given a ticket for a server.
    pub(crate) has_worked: Arc<AtomicBool>,
}

/// The in-memory cache that newly acquired [`Credentials`] use. It belongs to one keytab and one
/// principal. Clones share it, and all see when it is replaced.
#[derive(Clone, Debug, Default)]
pub(crate) struct CurrentMemoryCache(Arc<Mutex<Arc<MemoryCache>>>);

impl CurrentMemoryCache {
    fn get(&self) -> Arc<MemoryCache> {
        lock(&self.0).clone()
    }

    /// Replaces `cache` with an empty one. Existing `Credentials` keep the old cache.
    pub(crate) fn discard(&self, cache: &Arc<MemoryCache>) {
        let mut current = lock(&self.0);
        // Another thread may have replaced `cache` already. Its replacement must stay.
        if Arc::ptr_eq(&current, cache) {
            *current = Arc::default();
        }
    }
}

/// The library's handle of a ticket cache.
#[derive(Clone)]
pub(crate) struct Credentials {
    /// Comes first, so that it is dropped before its cache.
    pub(crate) handle: Cred,
    /// The in-memory cache behind `handle`. `None` for a named or default cache.
    pub(crate) memory_cache: Option<Arc<MemoryCache>>,
    /// Whether that cache was created for this login, so that it has no old ticket.
    pub(crate) is_cache_new: bool,
}

impl Credentials {
    fn from_users_cache(handle: Cred) -> Self {
        Self { handle, memory_cache: None, is_cache_new: false }
    }
}

impl Tickets {
    /// Returns whether the library can refresh the tickets itself.
    pub(crate) fn has_keytab(&self) -> bool {
        self.keytab.is_some() || CredentialStore::get().is_some_and(CredentialStore::has_default_keytab)
    }

    /// Returns the tickets. May block on the KDC.
    pub(crate) fn acquire(&self) -> Result<Credentials, Failure> {
        if self.keytab.is_none() && self.cache.is_none() {
            return self.acquire_default();
        }
        let keytab = c_name(self.keytab.as_ref(), "the keytab's name contains NUL")?;
        let cache = c_name(self.cache.as_ref(), "the ticket cache's name contains NUL")?;
        let keytab = keytab.as_deref();
        let outcome = match (CredentialStore::get(), &cache) {
            (Some(store), Some(cache)) => {
                self.acquire_in_cache(store, keytab, cache).map(Credentials::from_users_cache)
            }
            (Some(store), None) => self.acquire_in_memory(store, keytab),
            // This library can use only the keytab and cache that the environment names.
            (None, _) => self.check_environment(|name| env::var_os(name)).and_then(|()| self.acquire_default()),
        };
        outcome.map_err(|failure| self.with_keytab_name(failure))
    }

    fn acquire_default(&self) -> Result<Credentials, Failure> {
        let principal = self.principal.as_ref().map(|name| Name::new(name.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL)));
        let principal = principal.transpose().map_err(|error| Failure::Library("our principal", error))?;
        OidSet::singleton(GSS_MECH_KRB5)
            .and_then(|kerberos| Cred::acquire(principal.as_ref(), None, CredUsage::Initiate, Some(&kerberos)))
            .map(Credentials::from_users_cache)
            .map_err(|error| Failure::Library("no tickets", error))
    }

    fn acquire_in_cache(&self, store: &CredentialStore, keytab: Option<&CStr>, cache: &CStr) -> Result<Cred, Failure> {
        store.acquire(self.principal.as_deref(), keytab, cache).map_err(|error| Failure::Library("no tickets", error))
    }

    fn acquire_in_memory(&self, store: &CredentialStore, keytab: Option<&CStr>) -> Result<Credentials, Failure> {
        let acquire = |cache: Arc<MemoryCache>| -> Result<Credentials, Failure> {
            let is_cache_new = cache.is_unused();
            let handle = self.acquire_in_cache(store, keytab, cache.name())?;
            Ok(Credentials { handle, memory_cache: Some(cache), is_cache_new })
        };
        let cache = self.memory.get();
        let credentials = acquire(cache.clone())?;
        if credentials.handle.lifetime().is_ok_and(|lifetime| !lifetime.is_zero()) {
            return Ok(credentials);
        }
        // The tickets have expired. After a failed refresh, the library may wait 30 s before it
        // tries again, but not if the cache is empty. So start over with an empty cache.
        self.memory.discard(&cache);
        acquire(self.memory.get())
    }

    /// Checks that the environment variables name the configured keytab and cache. `variable` reads
    /// one variable.
    fn check_environment(&self, variable: impl Fn(&str) -> Option<OsString>) -> Result<(), Failure> {
        let mut missing = Vec::new();
        // Heimdal 7 reads only `KRB5_KTNAME`; statically linked MIT only `KRB5_CLIENT_KTNAME`.
        let needed = [("KRB5_KTNAME", &self.keytab), ("KRB5_CLIENT_KTNAME", &self.keytab), ("KRB5CCNAME", &self.cache)];
        for (key, name) in needed {
            let Some(name) = name else { continue };
            if !variable(key).is_some_and(|value| name.is_same(&StoreName::new(&value))) {
                missing.push(format!("{key}={name}"));
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(Failure::MissingVariables(missing)) }
    }

    /// Returns whether to try again after a failure to get a ticket.
    pub(crate) fn should_retry(&self, failure: &Failure) -> bool {
        if failure.is_kdc_outage() {
            return true;
        }
        // Retrying a refused principal or key could lock the account.
        if failure.is_kdc_refusal() {
            return false;
        }
        // If a login has worked before, another program such as `kinit` may still renew the
        // tickets. Otherwise the setup is wrong.
        self.has_worked.load(Ordering::Relaxed)
    }

    /// If `failure` reports expired tickets, returns the KDC outage or refusal that prevented their
    /// renewal, if any.
    ///
    /// If the library fails to replace expired tickets from a keytab, it only reports the expiry.
    /// With an empty cache, it reports the real cause, so this retries with one.
    pub(crate) fn cause_behind_expiry(&self, failure: &Failure) -> Option<Failure> {
        let store = CredentialStore::get()?;
        if !failure.is_ticket_expiry() {
            return None;
        }
        let with_empty_cache = Self { cache: None, memory: CurrentMemoryCache::default(), ..self.clone() };
        let keytab = self.keytab.as_ref().and_then(StoreName::to_c_string);
        let cause = with_empty_cache.acquire_in_memory(store, keytab.as_deref()).err()?;
        if cause.is_kdc_outage() || cause.is_kdc_refusal() { Some(cause) } else { None }
    }

    /// Adds the keytab's name if it caused the failure. The library's message omits it.
    fn with_keytab_name(&self, failure: Failure) -> Failure {
        let Failure::Library(_, error) = &failure else { return failure };
        let Some(path) = self.keytab.as_ref().and_then(StoreName::path) else { return failure };
        // Read one byte, because opening also succeeds for a directory.
        match File::open(path).and_then(|mut file| file.read(&mut [0])) {
            Err(error) => Failure::UnreadableKeytab(path.into(), error),
            Ok(_) if error.minor as i32 == NO_CACHE => Failure::NoKey(path.into()),
            Ok(_) => failure,
        }
    }
}

fn c_name(name: Option<&StoreName>, nul_message: &'static str) -> Result<Option<CString>, Failure> {
    name.map(|name| name.to_c_string().ok_or(Failure::Other(nul_message))).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The integration tests do not reach `check_environment`, because they use MIT Kerberos.
    #[test]
    fn the_environment_must_name_the_configured_keytab_and_cache() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
        let same_file = concat!("FILE:", env!("CARGO_MANIFEST_DIR"), "/src/../Cargo.toml");
        let [keytab, cache] = [file, "KCM:7"].map(|name| Some(StoreName::new(name.as_ref())));
        let tickets = Tickets { keytab, cache, ..Tickets::default() };
        // Given the values of the keytab and cache variables, returns the assignments that the
        // error asks for, or `None` if the check passes.
        let advice = |keytab: Option<&str>, cache: Option<&str>| {
            let variable = |key: &str| if key == "KRB5CCNAME" { cache } else { keytab }.map(OsString::from);
            let text = tickets.check_environment(variable).err()?.to_string();
            Some(text.split_once("start the program with ").unwrap().1.to_owned())
        };

        assert_eq!(advice(Some(file), Some("KCM:7")), None);
        assert_eq!(advice(Some(same_file), Some("KCM:7")), None);
        assert_eq!(advice(Some(file), Some("KCM:8")).unwrap(), "KRB5CCNAME=KCM:7");
        let all = format!("KRB5_KTNAME=FILE:{file} KRB5_CLIENT_KTNAME=FILE:{file} KRB5CCNAME=KCM:7");
        assert_eq!(advice(Some("other"), None).unwrap(), all);
    }
}
