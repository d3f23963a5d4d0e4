//! Keeps the connections that a machine wants: looks up names and services, and dials addresses.
//!
//! A [`Machine`], the sans-IO state machine, wants at most two connections: the *link*, on which
//! the session runs, and a short-lived *probe*, which sends a four-letter word to a server. A
//! *service* is a DNS name whose SRV records list the servers.

use core::{
    borrow::Borrow,
    task::{Context, Poll},
};

use super::{
    addresses::{DialOrder, Names, Resolved, SilentAddresses, order_for_attempt},
    connection::{Connection, Stage},
    dial::DialError,
    dialer::Dialer,
    service::Service,
};
use crate::{
    Instant, LinkId, Machine, Server, Stage as ReportedStage, Wants,
    session::{End, earliest},
};

/// The connections of a machine, and what is remembered from one dial to the next.
pub(super) struct Connections<D: Dialer> {
    pub(super) dialer: D,
    names: Names<D::LookUp>,
    /// The state of SRV lookups. Boxed, because few clients use them.
    service: Option<Box<Service<D::LookUpService>>>,
    /// Addresses that did not answer recently. The link's dials try them last.
    pub(super) silent: SilentAddresses,
    pub(super) link: Option<Connection<D::Stream, D::Dial>>,
    /// Boxed, because a probe is rare and a process may have a thousand drivers.
    pub(super) probe: Option<Box<Connection<D::Stream, D::Dial>>>,
}

impl<D: Dialer> Connections<D> {
    pub(super) fn new(dialer: D) -> Self {
        Self { dialer, names: Names::new(), service: None, silent: SilentAddresses::default(), link: None, probe: None }
    }

    /// Polls the lookups of names and services. Returns `(is_busy, lookup_deadline)`: whether the
    /// driver should poll again at once, and the time at which a dial stops waiting for its lookup
    /// and uses the addresses found earlier.
    #[inline]
    pub(super) fn poll_lookups(
        &mut self,
        machine: &mut impl Machine,
        cx: &mut Context<'_>,
        now: Instant,
    ) -> (bool, Option<Instant>) {
        let (mut is_busy, lookup_deadline) =
            if self.names.is_busy() { self.resolve(machine, cx, now) } else { (false, None) };
        if self.service.is_some() {
            is_busy |= self.poll_service(machine, cx, now);
        }
        (is_busy, lookup_deadline)
    }

    /// Returns when the servers of a service are to be looked up again.
    pub(super) fn refresh_due(&self) -> Option<Instant> {
        self.service.as_ref()?.due()
    }

    /// Closes connections that the machine no longer wants, and begins to open those that it wants.
    /// Returns whether it has begun to open one. Calls `on_new_link` before it opens a new link.
    ///
    /// # Errors
    ///
    /// The end of the session, after which the machine wants no connection.
    #[inline]
    pub(super) fn follow_wants<M: Machine>(
        &mut self,
        machine: &mut M,
        now: Instant,
        on_new_link: impl FnOnce(&mut M),
    ) -> Result<bool, End> {
        // `Connection::link` is the id that the machine has given to a connection, even to a probe.
        let link = self.link.as_ref().map(|connection| connection.link);
        let probe = self.probe.as_ref().map(|connection| connection.link);
        if machine.links_match(link, probe) {
            return Ok(false);
        }
        self.replace_connections(machine, now, on_new_link)
    }

    /// The part of [`follow_wants`](Self::follow_wants) that runs only when the wanted connections
    /// have changed.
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
        let mut is_opening = false;
        // Save the link's unfinished dial before the link is replaced.
        let unanswered =
            self.link.as_ref().and_then(|connection| Some((connection.link, connection.unanswered_dial()?)));
        match machine.wants() {
            Wants::Nothing(end) => return Err(end),
            Wants::Offline => self.link = None,
            Wants::Link { id, server } => {
                if replace_unless_current(&mut self.link, id, &server) {
                    on_new_link(machine);
                    machine.handle_stage(id, ReportedStage::Lookup, now);
                    self.look_up(&server, now);
                    is_opening = true;
                }
            }
        }
        // If that dial was just abandoned, mark the addresses that it has tried as silent. The next
        // dial then begins with those that it did not get to.
        if let Some((dialled, order)) = unanswered {
            let is_still_dialling = self.link.as_ref().is_some_and(|connection| connection.link == dialled);
            if !is_still_dialling {
                self.silent.note_dial(&order, now);
            }
        }
        Ok(is_opening)
    }

    /// As `replace_link`, for the probe.
    fn replace_probe<M: Machine>(&mut self, machine: &M, now: Instant) -> bool {
        let Some((id, server)) = machine.wants_probe() else {
            self.probe = None;
            return false;
        };
        let is_opening = replace_unless_current(&mut self.probe, id, &server);
        if is_opening {
            self.look_up(&server, now);
        }
        is_opening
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
            self.names.look_up(server, now, || self.dialer.look_up(server.clone()));
        }
    }

    /// Passes the servers of a service to the machine when they were looked up, and looks them up
    /// again from time to time. Returns whether there is more to do.
    fn poll_service(&mut self, machine: &mut impl Machine, cx: &mut Context<'_>, now: Instant) -> bool {
        let Some(service) = &mut self.service else { return false };
        if service.due().is_some_and(|due| due <= now) {
            let Some(server) = machine.service() else {
                self.service = None;
                return false;
            };
            service.look_up(&server, || self.dialer.look_up_service(server.clone()));
        }
        match service.poll(cx, now) {
            Poll::Pending => return false,
            Poll::Ready(Ok(servers)) => machine.handle_servers(servers, now),
            // Unless a link waits for the answer, the servers found earlier will do.
            Poll::Ready(Err(error)) => {
                if let Some(link) = self.link.as_mut().filter(|link| link.waits_for_service()) {
                    link.fail(machine, &DialError::Resolve(error), now);
                }
            }
        }
        true
    }

    /// Polls the lookups, and dials the addresses that were found. Returns the same pair as
    /// `poll_lookups`.
    #[cold]
    fn resolve(&mut self, machine: &mut impl Machine, cx: &mut Context<'_>, now: Instant) -> (bool, Option<Instant>) {
        self.names.poll(cx, now);
        let mut is_busy = false;
        let mut lookup_deadline = None;
        let probe = self.probe.as_ref().map(|connection| connection.link);
        for connection in self.link.iter_mut().chain(self.probe.as_deref_mut()) {
            let Stage::Resolving(server) = &connection.stage else { continue };
            let (found, fallback_at) = self.names.take(server, now);
            lookup_deadline = earliest([lookup_deadline, fallback_at]);
            match found {
                None => continue,
                Some(Ok(Resolved { addresses, .. })) if addresses.is_empty() => {
                    connection.fail(machine, &DialError::NoAddress, now);
                }
                Some(Ok(Resolved { mut addresses, error })) => {
                    // Rotate the addresses, so that each attempt begins with another one.
                    order_for_attempt(&mut addresses, server);
                    // A probe looks for a server that has come back, so it does not avoid silent
                    // addresses.
                    if Some(connection.link) != probe {
                        self.silent.sort(&mut addresses, now);
                    }
                    machine.handle_stage(connection.link, ReportedStage::Connect { addresses: addresses.len() }, now);
                    let lookup_error = error.map(|error| Box::new(DialError::Resolve(error)));
                    let order = DialOrder { addresses: addresses.clone(), since: now };
                    let dial = self.dialer.dial(server.clone(), addresses);
                    connection.stage = Stage::Dialing { dial, order, lookup_error };
                }
                Some(Err(error)) => _ = connection.fail(machine, &DialError::Resolve(error), now),
            }
            is_busy = true;
        }
        (is_busy, lookup_deadline)
    }
}

/// Replaces `connection` with a new one for `link`, and returns true. The caller then starts the
/// name lookup. Returns false if `connection` already has this id.
///
/// `T` is a `Connection` or, for the probe, a boxed one.
fn replace_unless_current<S, F, T>(connection: &mut Option<T>, link: LinkId, server: &Server) -> bool
where
    T: Borrow<Connection<S, F>> + From<Connection<S, F>>,
{
    if connection.as_ref().is_some_and(|connection| connection.borrow().link == link) {
        return false;
    }
    // Close the old connection first: it must not be open while the new one is.
    *connection = None;
    *connection = Some(Connection { link, stage: Stage::Resolving(server.clone()) }.into());
    true
}
