//! Opens the connections that a machine wants: looks up names and services, and dials addresses.
//!
//! A [`Machine`] wants at most two connections: the link, on which the session runs, and a
//! short-lived probe. For an SRV service name, the driver only looks up the servers. The machine
//! then wants a link to one of them.

use core::task::{Context, Poll};

use super::{
    addresses::{DialOrder, SilentAddresses, rotate_for_attempt},
    connection::{Connection, Stage},
    dial::DialError,
    dialer::Dialer,
    dns_cache::{DnsCache, LookupStatus, Resolved},
    service::Service,
};
use crate::{
    Instant, LinkId, Machine, Server, Stage as ReportedStage, Wants,
    session::{End, earliest},
};

/// The connections of a machine, and what is remembered from one dial to the next.
pub(super) struct Connections<D: Dialer> {
    pub(super) dialer: D,
    dns_cache: DnsCache<D::LookUp>,
    /// The state of SRV lookups. Boxed, because few clients use them.
    service: Option<Box<Service<D::LookUpService>>>,
    /// Addresses that did not answer recently. The link's dials try them last.
    pub(super) silent_addresses: SilentAddresses,
    pub(super) link: Option<Connection<D::Stream, D::Dial>>,
    /// Boxed, because a probe is rare and a process may have a thousand drivers.
    pub(super) probe: Option<Box<Connection<D::Stream, D::Dial>>>,
}

#[derive(Default)]
pub(super) struct LookupProgress {
    pub(super) needs_another_poll: bool,
    /// When a dial stops waiting for its lookup, and uses the addresses found earlier.
    pub(super) deadline: Option<Instant>,
}

impl<D: Dialer> Connections<D> {
    pub(super) fn new(dialer: D) -> Self {
        Self {
            dialer,
            dns_cache: DnsCache::new(),
            service: None,
            silent_addresses: SilentAddresses::default(),
            link: None,
            probe: None,
        }
    }

    fn link_id(&self) -> Option<LinkId> {
        self.link.as_ref().map(|link| link.id)
    }

    fn probe_id(&self) -> Option<LinkId> {
        self.probe.as_ref().map(|probe| probe.id)
    }

    #[inline]
    pub(super) fn poll_lookups(
        &mut self,
        machine: &mut impl Machine,
        cx: &mut Context<'_>,
        now: Instant,
    ) -> LookupProgress {
        let mut progress = if self.dns_cache.is_busy() {
            self.dial_resolved_names(machine, cx, now)
        } else {
            LookupProgress::default()
        };
        if self.service.is_some() {
            progress.needs_another_poll |= self.poll_service(machine, cx, now);
        }
        progress
    }

    pub(super) fn srv_refresh_at(&self) -> Option<Instant> {
        self.service.as_ref()?.next_lookup_at()
    }

    /// Closes connections that the machine no longer wants, and begins to open those that it wants.
    /// Returns whether it has begun to open one. Calls `on_new_link` before it opens a new link.
    ///
    /// # Errors
    ///
    /// The end of the session, after which the machine wants no connection.
    #[inline]
    pub(super) fn reconcile<M: Machine>(
        &mut self,
        machine: &mut M,
        now: Instant,
        on_new_link: impl FnOnce(&mut M),
    ) -> Result<bool, End> {
        if machine.links_match(self.link_id(), self.probe_id()) {
            return Ok(false);
        }
        self.replace_connections(machine, now, on_new_link)
    }

    #[cold]
    fn replace_connections<M: Machine>(
        &mut self,
        machine: &mut M,
        now: Instant,
        on_new_link: impl FnOnce(&mut M),
    ) -> Result<bool, End> {
        let is_opening_link = self.replace_link(machine, now, on_new_link)?;
        let is_opening_probe = self.replace_probe(machine, now);
        Ok(is_opening_link || is_opening_probe)
    }

    /// Closes or replaces the link if it is not the wanted one. Returns whether it opens a new one.
    fn replace_link<M: Machine>(
        &mut self,
        machine: &mut M,
        now: Instant,
        on_new_link: impl FnOnce(&mut M),
    ) -> Result<bool, End> {
        let wanted = match machine.wants() {
            Wants::Nothing(end) => return Err(end),
            Wants::Offline => None,
            Wants::Link { id, .. } if self.link_id() == Some(id) => return Ok(false),
            Wants::Link { id, server } => Some((id, server)),
        };
        // The old connection must not be open while the new one is.
        self.close_link(now);
        let Some((id, server)) = wanted else { return Ok(false) };
        self.link = Some(Connection { id, stage: Stage::Resolving(server.clone()) });
        on_new_link(machine);
        machine.handle_stage(id, ReportedStage::Lookup, now);
        self.look_up(&server, now);
        Ok(true)
    }

    fn close_link(&mut self, now: Instant) {
        // If a dial is in progress, record its silent addresses, so the next dial tries them last.
        if let Some(Connection { stage: Stage::Dialing { order, .. }, .. }) = &self.link {
            self.silent_addresses.insert_abandoned_dial(order, now);
        }
        self.link = None;
    }

    /// As `replace_link`, for the probe.
    fn replace_probe<M: Machine>(&mut self, machine: &M, now: Instant) -> bool {
        let Some((id, server)) = machine.wants_probe() else {
            self.probe = None;
            return false;
        };
        if self.probe_id() == Some(id) {
            return false;
        }
        self.probe = Some(Box::new(Connection { id, stage: Stage::Resolving(server.clone()) }));
        self.look_up(&server, now);
        true
    }

    /// Looks up the addresses of a server that is to be dialled, or the servers of a service.
    fn look_up(&mut self, server: &Server, now: Instant) {
        if server.is_service() {
            let service = self.service.get_or_insert_with(|| Box::new(Service::new(server)));
            service.look_up(server, || self.dialer.look_up_service(server.clone()));
        } else {
            if let Some(service) = &mut self.service {
                // Schedules a refresh of the SRV records if they are old.
                service.handle_dial(now);
            }
            self.dns_cache.look_up(server, now, || self.dialer.look_up(server.clone()));
        }
    }

    /// Starts an SRV lookup if one is due, and passes its result to the machine. Returns whether a
    /// lookup has ended.
    fn poll_service(&mut self, machine: &mut impl Machine, cx: &mut Context<'_>, now: Instant) -> bool {
        let Some(service) = &mut self.service else { return false };
        if service.next_lookup_at().is_some_and(|due| due <= now) {
            let Some(server) = machine.service() else {
                // The program has replaced the service with a fixed server list.
                self.service = None;
                return false;
            };
            service.look_up(&server, || self.dialer.look_up_service(server.clone()));
        }
        match service.poll(cx, now) {
            Poll::Pending => return false,
            Poll::Ready(Ok(servers)) => machine.handle_servers(servers, now),
            // A link that waits for this lookup has no server to dial, so it fails. A failed
            // refresh just leaves the old server list in use.
            Poll::Ready(Err(error)) => {
                if let Some(link) = self.link.as_mut().filter(|link| link.waits_for_service()) {
                    link.fail(machine, &DialError::Resolve(error), now);
                }
            }
        }
        true
    }

    #[cold]
    fn dial_resolved_names(
        &mut self,
        machine: &mut impl Machine,
        cx: &mut Context<'_>,
        now: Instant,
    ) -> LookupProgress {
        self.dns_cache.poll(cx, now);
        let mut progress = LookupProgress::default();
        let probe_id = self.probe_id();
        for connection in self.link.iter_mut().chain(self.probe.as_deref_mut()) {
            let Stage::Resolving(server) = &connection.stage else { continue };
            let result = match self.dns_cache.take(server, now) {
                LookupStatus::Ready(result) => result,
                LookupStatus::Pending { fallback_at } => {
                    progress.deadline = earliest([progress.deadline, fallback_at]);
                    continue;
                }
            };
            match result {
                Ok(Resolved { addresses, .. }) if addresses.is_empty() => {
                    connection.fail(machine, &DialError::NoAddress, now);
                }
                Ok(Resolved { mut addresses, error }) => {
                    rotate_for_attempt(&mut addresses, server);
                    // The link tries silent addresses last. A probe keeps the order, because it
                    // looks for a server that has come back, perhaps at such an address.
                    if Some(connection.id) != probe_id {
                        self.silent_addresses.sort(&mut addresses, now);
                    }
                    machine.handle_stage(connection.id, ReportedStage::Connect { addresses: addresses.len() }, now);
                    // If the lookup has failed, `addresses` are those of an earlier one.
                    let lookup_error = error.map(|error| Box::new(DialError::Resolve(error)));
                    let order = DialOrder { addresses: addresses.clone(), started_at: now };
                    let dial = self.dialer.dial(server.clone(), addresses);
                    connection.stage = Stage::Dialing { dial, order, lookup_error };
                }
                Err(error) => connection.fail(machine, &DialError::Resolve(error), now),
            }
            progress.needs_another_poll = true;
        }
        progress
    }
}
