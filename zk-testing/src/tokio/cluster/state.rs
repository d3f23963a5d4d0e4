//! The state of a [`Cluster`](super::Cluster): the in-memory server and its connections. Clients,
//! the cluster's methods and a timer task share it.
//!
//! The server processes a request synchronously, inside the client's call to `write`:
//!
//! 1. `feed_server` passes the connection's input to the server.
//! 2. `finish_turn` moves the resulting replies and events into each connection's [`Link`], the
//!    in-memory socket from which the client reads. It then reschedules the timer task.
//!
//! So that virtual time passes quickly, the cluster suspends two kinds of periodic work, through
//! each client's [`Idling`] hooks:
//!
//! * Idle clients skip their heartbeats. Their sessions cannot expire meanwhile, so heartbeats must
//!   resume before a client is disconnected.
//! * Recipes *recheck* their nodes, because a server withholds watch events for nodes that a client
//!   may not read. Rechecks are on hold until some ACL restricts reading.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::poll_fn,
    io::{self, IoSlice},
    mem,
    pin::{Pin, pin},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::BytesMut;
use tokio::time::{Sleep, sleep};
use zk_proto::{Instant, internal::Idling};

use super::{
    backups::Backups,
    link::{Link, Peer},
    tap::{ClusterFault, Stall, Tap},
};
use crate::{
    network::Network,
    server::{Backup, ConnectionId, Server},
    tokio::recording::Recording,
};

pub(super) struct Shared {
    pub(super) clock: Clock,
    state: Mutex<ClusterState>,
}

impl Shared {
    /// Starts the server's clock, and the task for its timeouts.
    pub(super) fn start(server: Server, recording: Option<Arc<Recording>>) -> Arc<Self> {
        let clock = Clock(tokio::time::Instant::now());
        let shared = Arc::new(Self { clock, state: Mutex::new(ClusterState::new(server, clock, recording)) });
        let timer = sleep(Duration::ZERO);
        tokio::spawn(handle_timeouts(Arc::downgrade(&shared), clock, timer));
        shared
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, ClusterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Calls `handle_timer` at each deadline, until the cluster is dropped.
async fn handle_timeouts(cluster: Weak<Shared>, clock: Clock, timer: Sleep) {
    let mut timer = pin!(timer);
    poll_fn(|cx| {
        while let Some(shared) = cluster.upgrade() {
            // The state keeps the waker, to wake this task for a new or earlier deadline.
            let Some(deadline) = shared.lock().handle_timer(cx.waker()) else { return Poll::Pending };
            ready!(clock.poll_until(timer.as_mut(), cx, deadline));
        }
        Poll::Ready(())
    })
    .await;
}

pub(super) struct ClusterState {
    /// The server, behind its network.
    pub(super) server: Network,
    /// Whether the server reads nothing, writes nothing, and handles no timeout.
    pub(super) is_paused: bool,
    /// Whether new connections are refused.
    pub(super) is_refusing: bool,
    /// The delay of replies and events.
    pub(super) delay: Duration,
    /// The end of an injected outage. Until then, only clients exempt from faults can connect.
    outage_until: Instant,
    /// The stalls of the network, oldest first.
    stalls: VecDeque<Stall>,
    backups: Arc<Backups>,
    clock: Clock,
    connections: BTreeMap<ConnectionId, Connection>,
    /// The clients by their numbers, as long as they have a connection.
    clients: BTreeMap<usize, Client>,
    /// When delayed bytes are due, and on which connection. Covers both directions.
    delayed: BTreeSet<(Instant, ConnectionId)>,
    timer_task: Option<Waker>,
    /// When the timer task wakes by itself.
    timer_deadline: Option<Instant>,
    recording: Option<Arc<Recording>>,
    /// The hooks of the clients whose rechecks are on hold.
    rechecks_on_hold: Vec<Idling>,
    client_count: usize,
    last_seed: u64,
}

impl ClusterState {
    fn new(server: Server, clock: Clock, recording: Option<Arc<Recording>>) -> Self {
        Self {
            server: Network::new(server),
            is_paused: false,
            is_refusing: false,
            delay: Duration::ZERO,
            outage_until: Instant::ORIGIN,
            stalls: VecDeque::new(),
            backups: Arc::default(),
            clock,
            connections: BTreeMap::new(),
            clients: BTreeMap::new(),
            delayed: BTreeSet::new(),
            timer_task: None,
            timer_deadline: None,
            recording,
            rechecks_on_hold: Vec::new(),
            client_count: 0,
            last_seed: 0,
        }
    }

    pub(super) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// Returns a different random seed for each client, the same in every run of a test.
    pub(super) fn take_seed(&mut self) -> u64 {
        self.last_seed += 1;
        self.last_seed
    }

    /// Registers a client, and returns its number. Under `explore`, the recording assigns the
    /// number, so that it is unique among all clusters of the test.
    pub(super) fn add_client(&mut self, hooks: Idling, process: Option<String>) -> usize {
        hooks.hold_rechecks(true);
        self.rechecks_on_hold.push(hooks);
        self.client_count += 1;
        self.recording.as_ref().map_or(self.client_count, |recording| recording.add_client(process))
    }

    /// Closes the connection of a client whose process has ended.
    pub(super) fn disconnect_client(&mut self, client: usize) {
        if let Some(id) = self.clients.get(&client).map(|client| client.connection) {
            self.handle_client_close(client, id);
        }
    }

    pub(super) fn accept(&mut self, peer: &Arc<Peer>) -> io::Result<ConnectionId> {
        if self.is_refusing || (!peer.is_fault_exempt && self.now() < self.outage_until) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let now = self.now();
        let mut link = Link::default();
        let id = self.server.accept(&mut link.connection, now);
        let tap = self.recording.clone().map(|recording| Tap::new(recording, peer.clone(), self.backups.clone()));
        self.connections.insert(id, Connection { link, tap });
        self.clients.insert(peer.number, Client { peer: peer.clone(), connection: id, is_skipping_heartbeats: false });
        self.finish_turn(now);
        Ok(id)
    }

    pub(super) fn read(&mut self, id: ConnectionId, cx: &mut Context<'_>, input: &mut BytesMut) -> Poll<usize> {
        let Some(connection) = self.connections.get_mut(&id) else { return Poll::Ready(0) };
        connection.link.read(cx, input, || self.clock.now())
    }

    pub(super) fn write(&mut self, id: ConnectionId, chunks: &[IoSlice<'_>]) -> io::Result<usize> {
        let now = self.now();
        let connection = self.connections.get_mut(&id).ok_or(io::ErrorKind::BrokenPipe)?;
        let count = connection.link.write(chunks, now)?;
        self.handle_server_timeouts(now);
        self.feed_server(id, now);
        Ok(count)
    }

    /// Handles a close by the client. A paused server handles it on resuming, after the requests
    /// that arrived before the close.
    pub(super) fn handle_client_close(&mut self, client: usize, id: ConnectionId) {
        self.resume_heartbeats(client);
        // The client may already have a newer connection, in which case its record must stay.
        if self.clients.get(&client).is_some_and(|client| client.connection == id) {
            self.clients.remove(&client);
        }
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.link.is_closed_by_client = true;
        if !self.is_paused || connection.link.is_closed_by_server {
            self.close_server_side(id);
            self.finish_turn(self.now());
        }
    }

    /// Resumes a paused server. Before it reads any input, the server expires sessions that were
    /// silent for too long.
    pub(super) fn resume(&mut self) {
        self.is_paused = false;
        let now = self.now();
        self.handle_server_timeouts(now);
        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            self.send_and_close_if_ended(id, now);
            self.feed_server(id, now);
            if self.connections.get(&id).is_some_and(|connection| connection.link.is_closed_by_client) {
                self.close_server_side(id);
            }
        }
    }

    /// Handles the server's due timeouts. Call it before any input.
    ///
    /// The server periodically deletes empty containers. The timer task does not wake for that
    /// while there are none, so the check may be overdue. If it ran after the input, it would
    /// immediately delete a container that the input has just emptied.
    pub(super) fn handle_server_timeouts(&mut self, now: Instant) {
        if !self.is_paused {
            self.server.handle_timeout(now);
            self.end_due_stalls(now);
        }
    }

    fn end_due_stalls(&mut self, now: Instant) {
        while let Some(stall) = self.stalls.pop_front_if(|stall| stall.until <= now) {
            // The stalled server takes the session away from the client's current connection.
            self.resume_all_heartbeats(now);
            if self.server.try_end_stall(now)
                && let Some(recording) = &self.recording
            {
                recording.record_arrival(stall.write, "arrives late");
            }
        }
    }

    /// Delivers the server's output, resumes rechecks if they have become necessary, and
    /// reschedules the timer task. Call it after each input, timeout or other change.
    pub(super) fn finish_turn(&mut self, now: Instant) {
        while let Some(id) = self.server.poll_ready() {
            self.send_and_close_if_ended(id, now);
        }
        if self.server.may_withhold_events() {
            self.rechecks_on_hold.drain(..).for_each(|hooks| hooks.hold_rechecks(false));
        }
        self.reschedule_timer_task();
    }

    /// Wakes the timer task if it would sleep past the next deadline.
    fn reschedule_timer_task(&mut self) {
        let Some(deadline) = self.deadline() else { return };
        let wakes_in_time = self.timer_deadline.is_some_and(|timer_deadline| timer_deadline <= deadline);
        if !wakes_in_time {
            self.wake_timer_task();
        }
    }

    /// Handles the timeouts and delayed bytes that are due. Returns when to call this again.
    fn handle_timer(&mut self, waker: &Waker) -> Option<Instant> {
        // This runs in the timer task. Clear the waker, so that `finish_turn` below does not wake
        // the task needlessly.
        self.timer_task = None;
        let now = self.now();
        self.handle_server_timeouts(now);
        while let Some(&(due, id)) = self.delayed.first() {
            if due > now {
                break;
            }
            self.delayed.pop_first();
            // The entry does not say in which direction bytes are due, so serve both.
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.link.wake_reader();
            }
            self.feed_server(id, now);
        }
        self.finish_turn(now);
        self.timer_task = Some(waker.clone());
        self.timer_deadline = self.deadline();
        self.timer_deadline
    }

    /// Returns when the timer task must run next.
    fn deadline(&self) -> Option<Instant> {
        let stall_end = self.stalls.front().map(|stall| stall.until);
        let server_timeouts = if self.is_paused { [None; 2] } else { [self.server.poll_next_change(), stall_end] };
        let next_arrival = self.delayed.first().map(|(due, _)| *due);
        server_timeouts.into_iter().chain([next_arrival]).flatten().min()
    }

    fn wake_timer_task(&mut self) {
        if let Some(task) = self.timer_task.take() {
            task.wake();
        }
    }

    /// Passes a connection's input to the server. That may need several turns: a tap passes one
    /// frame at a time, and the server takes frames only while it has room for their replies.
    fn feed_server(&mut self, id: ConnectionId, now: Instant) {
        if self.is_paused {
            return;
        }
        loop {
            let Some(connection) = self.connections.get_mut(&id) else { return };
            let made_progress = connection.forward_input(&mut self.server, now);
            let is_done = connection.link.connection.to_server.is_empty() || !made_progress;
            if let Some(due) = connection.slow_request_due() {
                self.delayed.insert((due, id));
            }
            // `finish_turn` visits only the connections that the server reports as ready. If a
            // fault has dropped the request, the server has nothing to report, so close the cut
            // connection here.
            if connection.is_cut_by_fault() {
                self.send_and_close_if_ended(id, now);
            }
            self.finish_turn(now);
            if is_done {
                return;
            }
        }
    }

    /// Moves the server's output for a connection to its link, and closes the connection if it has
    /// ended. A paused server only closes.
    fn send_and_close_if_ended(&mut self, id: ConnectionId, now: Instant) {
        // A tap may react to the output with a fault that has to expire the session. A session
        // cannot expire while its client skips heartbeats, so resume them first.
        self.resume_heartbeats_if_tapped(id, now);
        let Some(Connection { link, tap }) = self.connections.get_mut(&id) else { return };
        if link.is_closed_by_server {
            return;
        }
        if self.is_paused {
            return self.close_if_ended(id, now);
        }
        while self.server.transmit(&mut link.connection) {
            let due = match tap {
                Some(tap) => tap.handle_output(&mut self.server, link, self.delay, now),
                None => {
                    let bytes = mem::take(&mut link.connection.to_client);
                    link.send(bytes.freeze(), self.delay, now)
                }
            };
            if let Some(due) = due {
                self.delayed.insert((due, id));
            }
        }
        self.close_if_ended(id, now);
    }

    /// Closes a connection if an injected fault has cut it, or the server wants it closed.
    fn close_if_ended(&mut self, id: ConnectionId, now: Instant) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let is_cut = connection.is_cut_by_fault();
        if !is_cut && !self.server.wants_close(id) {
            return;
        }
        // `wants_drop` means an abrupt close, which loses the bytes that have not arrived yet.
        let is_aborted_by_server = !is_cut && self.server.wants_drop(id);
        if is_aborted_by_server {
            connection.link.discard_delayed(now);
        }
        let cluster_fault = connection.tap.as_mut().and_then(|tap| tap.cluster_fault.take());
        self.close_server_side(id);
        match cluster_fault {
            None => {}
            Some(ClusterFault::Outage { until }) => self.begin_outage(until, now),
            Some(ClusterFault::Stall(stall)) => self.stalls.push_back(stall),
            Some(ClusterFault::Restore(backup)) => self.restore(*backup, now),
        }
    }

    /// Restores a backup as an ensemble does: it elects a leader, whose epoch is higher than any
    /// earlier one. So no client has seen a later zxid, and fencing tokens keep rising.
    fn restore(&mut self, backup: Backup, now: Instant) {
        self.resume_all_heartbeats(now);
        let highest_zxid = self.server.zxid();
        self.stalls.clear();
        self.server.restore(backup, now);
        while self.server.zxid() <= highest_zxid {
            self.server.begin_epoch();
        }
        // A lagging server must not go back to the old epoch.
        self.server.keep_history();
    }

    /// Disconnects all clients but those that are exempt from faults.
    fn begin_outage(&mut self, until: Instant, now: Instant) {
        self.outage_until = until;
        self.resume_all_heartbeats(now);
        for client in self.clients.values().filter(|client| !client.peer.is_fault_exempt) {
            self.server.cut(client.connection);
        }
    }

    /// Closes the server's side of a connection. Removes the connection once both sides are closed.
    fn close_server_side(&mut self, id: ConnectionId) {
        self.server.handle_disconnected(id);
        let Some(Connection { link, .. }) = self.connections.get_mut(&id) else { return };
        link.is_closed_by_server = true;
        if link.is_closed_by_client {
            self.connections.remove(&id);
        } else {
            link.wake_reader();
        }
    }
}

/// Skipped heartbeats: the client sleeps, and the server stops the session's timer. When heartbeats
/// resume, both sides update their counters and timers as if the skipped ones had been sent.
impl ClusterState {
    /// Lets an idle client skip its heartbeats, if the server would answer them at once.
    ///
    /// While its driver sleeps, the client reads the time from `clock`.
    pub(super) fn try_skip_heartbeats(
        &mut self,
        peer: &Peer,
        clock: &Arc<dyn Fn() -> Instant + Send + Sync>,
    ) -> Heartbeats {
        let Some(client) = self.clients.get_mut(&peer.number) else { return Heartbeats::Required };
        let is_paused_or_slow = self.is_paused || peer.lifecycle.is_halted() || !self.delay.is_zero();
        // `explore` can inject a fault only at a heartbeat that is really sent.
        let is_fault_point =
            self.recording.as_ref().is_some_and(|recording| recording.may_heartbeat_be_fault_point(peer.number));
        let is_idle = self.connections.get(&client.connection).is_some_and(|connection| connection.link.is_idle());
        if is_paused_or_slow || is_fault_point || !is_idle {
            return Heartbeats::Required;
        }

        // Both sides must agree to skip. The client's driver refuses with `None` if it is busy.
        // Otherwise it starts skipping, and returns its next deadline for other work, if any.
        let skipped = match peer.hooks.skip_heartbeats(clock) {
            None => return Heartbeats::Required,
            Some(None) => Heartbeats::SkippedIndefinitely,
            Some(Some(deadline)) => Heartbeats::SkippedUntil(deadline),
        };
        if !self.server.skip_heartbeats(client.connection) {
            // The server needs real heartbeats, for example because an injected fault waits for a
            // ping. The driver has already started skipping, so undo that.
            peer.hooks.resume_heartbeats(self.clock.now());
            return Heartbeats::Required;
        }
        client.is_skipping_heartbeats = true;
        skipped
    }

    /// Stops skipping a client's heartbeats, and accounts for the skipped ones in client and
    /// server. The client is running or closing its connection, so it needs no wake-up.
    pub(super) fn resume_heartbeats(&mut self, client_number: usize) {
        let Some(client) = self.clients.get_mut(&client_number).filter(|client| client.is_skipping_heartbeats) else {
            return;
        };
        let link = self.connections.get_mut(&client.connection).map(|connection| &mut connection.link);
        client.stop_skipping(&mut self.server, link, self.clock.now());
    }

    /// Wakes all clients to send heartbeats, because the server may stop answering them.
    pub(super) fn resume_all_heartbeats(&mut self, now: Instant) {
        for client in self.clients.values_mut().filter(|client| client.is_skipping_heartbeats) {
            let mut link = self.connections.get_mut(&client.connection).map(|connection| &mut connection.link);
            if let Some(link) = &mut link {
                link.wake_reader();
            }
            client.stop_skipping(&mut self.server, link, now);
        }
    }

    /// Resumes a client's heartbeats before the server's output passes through its `Tap`. The tap
    /// may react with a fault that should expire the session, so the session's timer must be
    /// running again by then.
    fn resume_heartbeats_if_tapped(&mut self, id: ConnectionId, now: Instant) {
        let Some(Connection { link, tap: Some(tap) }) = self.connections.get_mut(&id) else { return };
        let Some(client) = self.clients.get_mut(&tap.peer.number) else { return };
        if client.is_skipping_heartbeats {
            link.wake_reader();
            client.stop_skipping(&mut self.server, Some(link), now);
        }
    }
}

impl Drop for ClusterState {
    fn drop(&mut self) {
        // Lets the timer task see that the cluster is gone, and exit.
        self.wake_timer_task();
    }
}

/// Whether a client must send its heartbeats.
pub(super) enum Heartbeats {
    Required,
    /// The client may sleep until this deadline, its earliest one that is not for a heartbeat.
    SkippedUntil(Instant),
    SkippedIndefinitely,
}

/// The cluster's record of a connected client.
struct Client {
    /// State shared with the client's driver.
    peer: Arc<Peer>,
    /// The client's newest connection.
    connection: ConnectionId,
    is_skipping_heartbeats: bool,
}

impl Client {
    fn stop_skipping(&mut self, server: &mut Server, link: Option<&mut Link>, now: Instant) {
        self.is_skipping_heartbeats = false;
        // The hook returns `None` if the client has been dropped, or was not skipping. There are no
        // heartbeats to count then, and the session timeout restarts now.
        let (skipped_count, last_sent) = self.peer.hooks.resume_heartbeats(now).unwrap_or((0, now));
        server.resume_heartbeats(self.connection, skipped_count, last_sent);
        if let Some(link) = link {
            // Skipped heartbeats count as answered. Otherwise the fault injector, which reads
            // `last_arrival`, would find that the connection had been silent all this time.
            link.last_arrival = link.last_arrival.max(last_sent);
        }
    }
}

struct Connection {
    link: Link,
    /// Records frames and injects faults. Only present under `explore`.
    tap: Option<Tap>,
}

impl Connection {
    /// Passes input to the server, through the tap if there is one. Returns whether any was taken.
    fn forward_input(&mut self, network: &mut Network, now: Instant) -> bool {
        if self.link.is_closed_by_server {
            self.link.connection.to_server.clear();
            return false;
        }
        match &mut self.tap {
            Some(tap) => tap.handle_input(network, &mut self.link, now),
            None => network.feed(&mut self.link.connection, now),
        }
    }

    /// Returns when the server gets a request that `Fault::Slow` holds back.
    fn slow_request_due(&self) -> Option<Instant> {
        if self.link.is_closed_by_server {
            return None;
        }
        self.tap.as_ref()?.slow_request_due()
    }

    fn is_cut_by_fault(&self) -> bool {
        self.link.connection.is_cut()
    }
}

/// tokio's clock, from the start of a cluster.
#[derive(Clone, Copy)]
pub(super) struct Clock(tokio::time::Instant);

impl Clock {
    pub(super) fn origin(self) -> tokio::time::Instant {
        self.0
    }

    pub(super) fn now(self) -> Instant {
        Instant::ORIGIN + self.0.elapsed()
    }

    /// Sets `timer` to `deadline`, and polls it.
    pub(super) fn poll_until(self, mut timer: Pin<&mut Sleep>, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let deadline = self.0 + Duration::from_nanos(deadline.as_nanos());
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.poll(cx)
    }
}
