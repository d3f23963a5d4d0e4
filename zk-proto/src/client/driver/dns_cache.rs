//! Caches the DNS lookups of host names between dials (attempts to connect).
//!
//! A lookup keeps running if its dial is abandoned, and the next dial uses the answer. Otherwise
//! every answer from a slow name server would arrive too late.
//!
//! While a name server is slow or fails, dials fall back to the addresses found earlier. An old
//! address may now belong to another ensemble, where a new session would silently start. So the
//! cache forgets old addresses before a dial for a new session, and when the name no longer exists.

use core::{
    future::Future,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use std::{io, sync::Arc};

use crate::{Instant, Server};

/// The maximum number of cached host names. A further one evicts the oldest.
const MAX_NAMES: usize = 32;

/// How long an unused lookup result stays valid. A result is unused if it arrived after its dial
/// was abandoned. It expires because a name's addresses may change.
const ANSWER_LIFETIME: Duration = Duration::from_secs(60);

/// How long a dial waits for a lookup before it uses the addresses found earlier.
const LOOKUP_HEAD_START: Duration = Duration::from_millis(100);

/// The driver begins each dial with `look_up`. While `is_busy`, it calls `poll` to collect answers,
/// and then `take` for each waiting dial. `F` is the future of a lookup.
pub(crate) struct DnsCache<F> {
    entries: Vec<Entry<F>>,
    /// Whether a dial waits for an address, or a lookup is in progress.
    is_busy: bool,
}

struct Entry<F> {
    host: Arc<str>,
    port: u16,
    lookup: Option<F>,
    /// The answer, and when it arrived.
    unused_answer: Option<(io::Result<Vec<SocketAddr>>, Instant)>,
    /// The addresses that the last successful lookup found.
    last_addresses: Vec<SocketAddr>,
    /// When a dial stops waiting for the lookup and uses the known addresses.
    fallback_at: Instant,
}

impl<F> Entry<F> {
    fn matches_server(&self, server: &Server) -> bool {
        self.port == server.port && self.host == server.host
    }
}

#[derive(Debug)]
pub(crate) struct Resolved {
    pub(crate) addresses: Vec<SocketAddr>,
    /// Why the lookup failed, if the addresses are those found earlier.
    pub(crate) error: Option<io::Error>,
}

pub(crate) enum LookupStatus {
    Ready(io::Result<Resolved>),
    Pending {
        /// When the dial gets the addresses found earlier. `None` if there are none.
        fallback_at: Option<Instant>,
    },
}

impl<F: Future<Output = io::Result<Vec<SocketAddr>>> + Unpin> DnsCache<F> {
    pub(crate) fn new() -> Self {
        Self { entries: Vec::new(), is_busy: false }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Starts a lookup, unless one is running or has left a recent, successful answer.
    pub(crate) fn look_up(&mut self, server: &Server, now: Instant, start_lookup: impl FnOnce() -> F) {
        self.is_busy = true;
        let index =
            self.entries.iter().position(|entry| entry.matches_server(server)).unwrap_or_else(|| self.add(server));
        let entry = &mut self.entries[index];
        if server.starts_session {
            entry.last_addresses.clear();
        }
        entry.fallback_at = now + LOOKUP_HEAD_START;
        if let Some((answer, arrived_at)) = &entry.unused_answer {
            let has_expired = now.saturating_since(*arrived_at) >= ANSWER_LIFETIME;
            if answer.is_err() || has_expired {
                entry.unused_answer = None;
            }
        }
        if entry.unused_answer.is_none() && entry.lookup.is_none() {
            entry.lookup = Some(start_lookup());
        }
    }

    fn add(&mut self, server: &Server) -> usize {
        if self.entries.len() == MAX_NAMES {
            self.entries.remove(0);
        }
        self.entries.push(Entry {
            host: server.host.clone(),
            port: server.port,
            lookup: None,
            unused_answer: None,
            last_addresses: Vec::new(),
            fallback_at: Instant::ORIGIN,
        });
        self.entries.len() - 1
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, now: Instant) {
        self.is_busy = false;
        for entry in &mut self.entries {
            let Some(lookup) = &mut entry.lookup else { continue };
            match Pin::new(lookup).poll(cx) {
                Poll::Pending => self.is_busy = true,
                Poll::Ready(answer) => {
                    entry.lookup = None;
                    let has_no_address = match &answer {
                        Ok(addresses) => addresses.is_empty(),
                        Err(error) => is_no_such_name(error),
                    };
                    if has_no_address {
                        entry.last_addresses.clear();
                    }
                    entry.unused_answer = Some((answer, now));
                }
            }
        }
    }

    pub(crate) fn take(&mut self, server: &Server, now: Instant) -> LookupStatus {
        let Some(entry) = self.entries.iter_mut().find(|entry| entry.matches_server(server)) else {
            return LookupStatus::Pending { fallback_at: None };
        };
        let has_fallback = !entry.last_addresses.is_empty();
        let result = match entry.unused_answer.take() {
            Some((Ok(addresses), _)) => {
                entry.last_addresses.clone_from(&addresses);
                Ok(Resolved { addresses, error: None })
            }
            Some((Err(error), _)) if has_fallback => {
                Ok(Resolved { addresses: entry.last_addresses.clone(), error: Some(error) })
            }
            Some((Err(error), _)) => Err(error),
            None if has_fallback && now >= entry.fallback_at => {
                Ok(Resolved { addresses: entry.last_addresses.clone(), error: None })
            }
            None => {
                // `poll` clears the flag if no lookup runs, as when another dial took the answer.
                // Set it again, so that the driver keeps calling `take` for this dial.
                self.is_busy = true;
                return LookupStatus::Pending { fallback_at: has_fallback.then_some(entry.fallback_at) };
            }
        };
        LookupStatus::Ready(result)
    }
}

/// Returns whether the resolver says that the name has no address, as opposed to a temporary
/// failure. On Unix, `std` gives only the text of `gai_strerror`.
fn is_no_such_name(error: &io::Error) -> bool {
    // `EAI_NONAME` and `EAI_NODATA` of glibc, musl and macOS; `WSAHOST_NOT_FOUND` and `WSANO_DATA`.
    const ENDINGS: [&str; 6] = [
        "not known",
        "No address associated with hostname",
        "Name does not resolve",
        "Name has no usable address",
        "(os error 11001)",
        "(os error 11004)",
    ];
    let text = error.to_string();
    ENDINGS.iter().any(|ending| text.ends_with(ending))
}

#[cfg(test)]
mod tests;
