//! Keeps the server list of a `dns-srv://` connect string up to date. A *service* is the DNS name
//! whose SRV records list the servers.

use core::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use std::io;

use crate::{Instant, Server, Servers, client::Io};

/// How often the records are looked up again, as by ZooKeeper's own client.
const REFRESH: Duration = Duration::from_secs(60);

/// How old the records may be when a server is dialled. The servers may all have been replaced.
const REFRESH_FOR_DIAL: Duration = Duration::from_secs(2);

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
    /// When the records are to be looked up again.
    due: Instant,
}

impl<F: Future<Output = io::Result<Servers>> + Unpin> Service<F> {
    pub(super) fn new(service: &Server) -> Self {
        Self { service: service.clone(), lookup: None, due: Instant::ORIGIN }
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
        // This is `last_lookup + REFRESH_FOR_DIAL <= now`, because `due = last_lookup + REFRESH`.
        let are_records_too_old = self.due <= now + (REFRESH - REFRESH_FOR_DIAL);
        if are_records_too_old {
            self.due = now;
        }
    }

    /// Returns when it is time for another lookup. `None` while one is in progress.
    pub(super) fn due(&self) -> Option<Instant> {
        self.lookup.is_none().then_some(self.due)
    }

    /// Without a lookup, registers no waker: the caller waits for [`due`](Self::due) instead.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<io::Result<Servers>> {
        let Some(lookup) = &mut self.lookup else { return Poll::Pending };
        let polled = Pin::new(lookup).poll(cx);
        if polled.is_ready() {
            self.lookup = None;
            self.due = now + REFRESH;
        }
        polled
    }
}
