//! Builds the configuration again when its files have changed.

use core::sync::atomic::{AtomicUsize, Ordering};
use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, Mutex, PoisonError},
};

use rustls::ClientConfig;

use super::{Source, TlsBuilder, TlsError, input::LoadedFiles};

/// A configuration made from files that may change.
pub(super) struct Reloading {
    builder: TlsBuilder,
    /// The contents of pipes and devices, which are read only once.
    pipes: LoadedFiles,
    /// Locked during a reload, so that only one of the clients that share it does the work.
    state: Mutex<State>,
    failures: Arc<AtomicUsize>,
}

struct State {
    /// The last usable configuration.
    config: Arc<ClientConfig>,
    /// The hash of the files that `config` was built from.
    config_hash: u64,
    /// The hash of what the latest `reload` has read: the files, or the error message. It differs
    /// from `config_hash` while the files are unusable.
    last_read_hash: u64,
}

enum Reload {
    /// The files are as the last reload found them, whether usable or not.
    Unchanged,
    Updated,
}

impl Reloading {
    pub(super) fn new(builder: TlsBuilder, files: LoadedFiles) -> Result<Self, TlsError> {
        let config = Arc::new(builder.build_config(&files)?);
        let config_hash = hash(&files.contents);
        let state = Mutex::new(State { config, config_hash, last_read_hash: config_hash });
        Ok(Self { builder, pipes: files.for_reloads(), state, failures: Arc::default() })
    }

    /// Returns the counter of failed reloads.
    pub(super) fn failures(&self) -> Arc<AtomicUsize> {
        self.failures.clone()
    }

    /// Reads the files, and rebuilds `state.config` if they have changed. A new configuration has
    /// no TLS session tickets, so the next handshake with each server is a full one.
    ///
    /// Unusable files are not retried until they change: deriving a key from a password is slow,
    /// and this runs in the client's event loop.
    fn reload(&self, state: &mut State) -> Result<Reload, TlsError> {
        let files = self.builder.read_files(self.pipes.clone());
        let files_hash = match &files {
            Ok(files) => hash(&files.contents),
            Err(error) => hash(&error.to_string()),
        };
        if files_hash == state.last_read_hash {
            return Ok(Reload::Unchanged);
        }
        state.last_read_hash = files_hash;
        // If a bad change was reverted, the files match `config` again, and no rebuild is needed.
        if files_hash != state.config_hash {
            state.config = Arc::new(self.builder.build_config(&files?)?);
            state.config_hash = files_hash;
        }
        Ok(Reload::Updated)
    }
}

impl Source for Reloading {
    fn config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let outcome = self.reload(&mut state);
        let config = state.config.clone();
        // Unlock before logging, because a `tracing` subscriber may open a connection itself.
        drop(state);
        if outcome.is_err() {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
        #[cfg(feature = "tracing")]
        match &outcome {
            Ok(Reload::Unchanged) => {}
            Ok(Reload::Updated) => tracing::info!(target: "zk::tls", "reloaded the TLS files"),
            Err(error) => {
                tracing::warn!(target: "zk::tls", %error, "could not reload the TLS files; the previous ones stay in use");
            }
        }
        Ok(config)
    }
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
