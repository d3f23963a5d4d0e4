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
    options: TlsBuilder,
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
    built_from: u64,
    /// The hash of what the latest `reload` has read: the files, or the error message. It differs
    /// from `built_from` while the files are unusable.
    seen: u64,
}

impl Reloading {
    pub(super) fn new(options: TlsBuilder, files: LoadedFiles) -> Result<Self, TlsError> {
        let config = Arc::new(options.config(&files)?);
        let built_from = hash(&files.contents);
        let state = Mutex::new(State { config, built_from, seen: built_from });
        Ok(Self { options, pipes: files.for_reloads(), state, failures: Arc::default() })
    }

    /// Returns the counter of failed reloads.
    pub(super) fn failures(&self) -> Arc<AtomicUsize> {
        self.failures.clone()
    }

    /// Reads the files, and rebuilds `state.config` if needed. Returns `None` if they have not
    /// changed since the last call. A new configuration has no tickets for resuming TLS sessions.
    ///
    /// Unusable files are not retried until they change: deriving a key from a password is slow,
    /// and this runs in the client's event loop.
    fn reload(&self, state: &mut State) -> Option<Result<(), TlsError>> {
        let files = self.options.read(self.pipes.clone());
        let seen = match &files {
            Ok(files) => hash(&files.contents),
            Err(error) => hash(&error.to_string()),
        };
        if seen == state.seen {
            return None;
        }
        state.seen = seen;
        if seen == state.built_from {
            // A bad change was reverted, so the current configuration matches the files again.
            return Some(Ok(()));
        }
        let config = match files.and_then(|files| self.options.config(&files)) {
            Ok(config) => config,
            Err(error) => return Some(Err(error)),
        };
        state.config = Arc::new(config);
        state.built_from = seen;
        Some(Ok(()))
    }

    fn report(&self, outcome: &Result<(), TlsError>) {
        if outcome.is_err() {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
        #[cfg(feature = "tracing")]
        match outcome {
            Ok(()) => tracing::info!(target: "zk::tls", "reloaded the TLS files"),
            Err(error) => {
                tracing::warn!(target: "zk::tls", %error, "could not reload the TLS files; the previous ones stay in use");
            }
        }
    }
}

impl Source for Reloading {
    fn config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let outcome = self.reload(&mut state);
        let config = state.config.clone();
        // A `tracing` subscriber is the caller's code, and may open a connection itself.
        drop(state);
        if let Some(outcome) = outcome {
            self.report(&outcome);
        }
        Ok(config)
    }
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
