//! Keeps the server list of a `dns-srv://` connect string up to date, from the SRV records of its
//! service name.

use core::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use std::io;

use crate::{Instant, Server, Servers, client::Io};

/// How often the records are looked up again, as by ZooKeeper's own client.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// A dial refreshes records of this age, because the listed servers may all have been replaced.
const MAX_AGE_AT_DIAL: Duration = Duration::from_secs(2);

pub(super) async fn look_up_service<I: Io>(io: &I, service: &Server) -> io::Result<Servers> {
    listed_servers(io.resolve_service(&service.host).await?)
}

pub(super) fn listed_servers(servers: Vec<Server>) -> io::Result<Servers> {
    if servers.is_empty() {
        return Err(io::Error::other("the name has no SRV records that list a server"));
    }
    Servers::new(servers).map_err(io::Error::other)
}

/// The lookups of one service.
pub(super) struct Service<F> {
    service: Server,
    lookup: Option<F>,
    next_lookup_at: Instant,
}

impl<F: Future<Output = io::Result<Servers>> + Unpin> Service<F> {
    pub(super) fn new(service: &Server) -> Self {
        Self { service: service.clone(), lookup: None, next_lookup_at: Instant::ORIGIN }
    }

    /// Begins a lookup, unless one for the same service is in progress.
    pub(super) fn look_up(&mut self, service: &Server, start_lookup: impl FnOnce() -> F) {
        // Start over if the name or port has changed.
        if !self.service.same_place(service) {
            *self = Self::new(service);
        }
        if self.lookup.is_none() {
            self.lookup = Some(start_lookup());
        }
    }

    /// Makes a lookup due if the records are too old for a dial. The dial does not wait for it.
    pub(super) fn handle_dial(&mut self, now: Instant) {
        // Equivalent to `last_lookup + MAX_AGE_AT_DIAL <= now`, because the next lookup is due
        // `REFRESH_INTERVAL` after the last one.
        let are_records_too_old = self.next_lookup_at <= now + (REFRESH_INTERVAL - MAX_AGE_AT_DIAL);
        if are_records_too_old {
            self.next_lookup_at = now;
        }
    }

    /// Returns `None` while a lookup is in progress.
    pub(super) fn next_lookup_at(&self) -> Option<Instant> {
        self.lookup.is_none().then_some(self.next_lookup_at)
    }

    /// Polls the running lookup. If there is none, returns `Pending` without registering a waker:
    /// the caller sets a timer for `next_lookup_at`.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<io::Result<Servers>> {
        let Some(lookup) = &mut self.lookup else { return Poll::Pending };
        let polled = Pin::new(lookup).poll(cx);
        if polled.is_ready() {
            self.lookup = None;
            self.next_lookup_at = now + REFRESH_INTERVAL;
        }
        polled
    }
}
