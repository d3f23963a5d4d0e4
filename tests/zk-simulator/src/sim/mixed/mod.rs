//! The default workload: clients make random calls of all operations on a few shared paths.
//!
//! Each result is checked against the `Oracle`. For example, every write has a unique payload, so
//! the history shows whether a cancelled write was applied.
//!
//! This file configures the client of each simulated process, and starts its tasks. A few `Actor`s
//! make the calls, and one task polls their watches.

mod actor;
mod doubles;
mod ledger;
mod stream;
mod watch_set;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use zk_proto::{
    AuthInfo, Limits, SessionId, SessionTicket,
    client::{Builder, Client, OnExpiry, States},
    sasl::Step,
    session::State,
};

use super::{Application, Oracle, Phase, Process, Rng, Violation, Workload, futures::until_phase, names};
use actor::Actor;
use doubles::Sasl;
use ledger::Ledger;
use watch_set::{Resync, WatchSet};

/// Random calls of all operations. The default workload.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mixed;

impl Workload for Mixed {
    fn name(&self) -> &'static str {
        "mixed"
    }

    fn counters(&self) -> &'static [&'static str] {
        &[
            "close",
            "hand over",
            "leave by dropping",
            "pipeline",
            "read behind a sync",
            // A process has resumed the session of an earlier one.
            "session taken up",
            // Cancelled in time, so certainly not applied.
            "write taken back",
            // In these two, the caller ignores the reply, so the write may have been applied.
            "write abandoned",
            "write detached",
        ]
    }

    fn is_thorough(&self) -> bool {
        true
    }

    fn begin(&self, rng: Rng) -> Box<dyn Application> {
        Box::new(MixedApp {
            rng,
            shared: Rc::default(),
            watch_sets: BTreeMap::new(),
            processes_answering_sasl: BTreeSet::new(),
        })
    }
}

/// The back-off before the owner of a watch retries a read that a server has refused.
const RETRY_BACKOFF: Duration = Duration::from_millis(300);

/// State shared by all processes.
#[derive(Default)]
pub(super) struct Shared {
    /// The calls that all clients have made.
    ledger: Ledger,
    /// Tickets of sessions that a later process may resume.
    tickets: Vec<SessionTicket>,
}

/// The state of one run of [`Mixed`].
struct MixedApp {
    rng: Rng,
    shared: Rc<RefCell<Shared>>,
    /// The watches of each process.
    watch_sets: BTreeMap<u32, Rc<RefCell<WatchSet>>>,
    /// The processes in which the application answers SASL challenges, instead of the mechanism.
    processes_answering_sasl: BTreeSet<u32>,
}

impl Application for MixedApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        let rng = &mut self.rng;
        // Without the ACL, a client with credentials would refuse its own creates.
        let mut builder = builder.limits(draw_limits(rng)).default_acl(&zk_proto::Acl::open());
        if rng.once_in(3) {
            builder = builder.read_only();
        }
        if rng.once_in(3) {
            builder = builder.auth(AuthInfo::digest("ann", "secret"));
        }
        // An unknown scheme, which makes authentication fail.
        if rng.once_in(40) {
            builder = builder.auth(AuthInfo::new("nonsense", b"?"));
        }
        if rng.once_in(8) {
            let sasl = draw_sasl(rng);
            builder = builder.sasl(sasl.factory());
            if sasl == Sasl::ByApplication {
                self.processes_answering_sasl.insert(process.number());
            }
        }
        if rng.once_in(5) {
            builder = builder.on_expiry(OnExpiry::End);
        }
        if rng.once_in(4) {
            // A persistent watch with more unread events than this replaces them with a `Resync`.
            builder = builder.watcher_queue(rng.between(1, 3));
        }
        // If an earlier process has handed over its session, this process resumes that session.
        match self.shared.borrow_mut().tickets.pop() {
            Some(ticket) => {
                process.count("session taken up");
                // Each connect request sets the session's timeout on the server. A request of the
                // previous process may still be in transit, and would undo a change of the timeout.
                // So ask for the same timeout as that process had.
                builder.session_timeout(ticket.timeout).resume(ticket)
            }
            None => builder,
        }
    }

    fn start(&mut self, process: Process, client: Client) {
        let watch_set = Rc::new(RefCell::new(WatchSet::default()));
        self.watch_sets.insert(process.number(), watch_set.clone());
        let actor = Actor { process: process.clone(), client: client.clone(), shared: self.shared.clone(), watch_set };
        for _ in 0..self.rng.between(1, 3) {
            let root = self.rng.choose(&["/", "/", "/a"]);
            let client = client.chroot(root).expect("the root is valid");
            process.spawn(Actor { client, ..actor.clone() }.run());
        }
        if self.processes_answering_sasl.remove(&process.number()) {
            process.spawn(answer_challenges(process.clone(), client.clone()));
        }
        process.spawn(poll_watches(actor));
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        let shared = self.shared.borrow();
        shared.ledger.check_nothing_pending()?;
        shared.ledger.check(oracle)?;
        for (process, watch_set) in &self.watch_sets {
            let with_client_name = |violation: Violation| Violation {
                what: format!("client P{process}: {}", violation.what),
                ..violation
            };
            watch_set.borrow_mut().check_at_rest(oracle).map_err(with_client_name)?;
        }
        Ok(())
    }

    fn killed(&mut self, process: u32) {
        self.shared.borrow_mut().ledger.killed(process);
        // Dropping a watcher calls into the client, so do that only after the borrow has ended.
        let watchers = self.watch_sets.remove(&process).map(|watch_set| watch_set.borrow_mut().remove_all());
        drop(watchers);
    }
}

/// Gives some clients tiny limits, so that a few calls reach them.
fn draw_limits(rng: &mut Rng) -> Limits {
    let mut limits = Limits::default();
    if rng.once_in(3) {
        limits.in_flight_requests = rng.between(1, 4);
        limits.backlog_requests = rng.between(1, 6);
        limits.events = rng.between(1, 4);
        limits.watches = rng.between(2, 20);
        // The size of a write batch.
        limits.helping_bytes = rng.between(1, 200);
        limits.send_frame_bytes = 5_000;
    }
    if rng.once_in(2) {
        // Splits the watches over many small `setWatches` frames.
        limits.watch_chunk_bytes = rng.between(10, 80);
    }
    limits
}

/// Draws a fake SASL mechanism. Repeated entries are more likely.
fn draw_sasl(rng: &mut Rng) -> Sasl {
    rng.choose(&[
        Sasl::OneWay,
        Sasl::OneWay,
        Sasl::OneWay,
        Sasl::ByApplication,
        Sasl::Slow,
        Sasl::Slow,
        Sasl::Aborts,
        Sasl::Strict,
        Sasl::Fails,
    ])
}

/// Answers the SASL challenges of a client whose mechanism leaves that to the application.
async fn answer_challenges(process: Process, client: Client) {
    let answering = async {
        while let Some(challenge) = client.next_challenge().await {
            // Answer late, so that the handshake has to wait. The exact delay does not matter.
            if client.sleep(Duration::from_millis(30)).await.is_err() {
                return;
            }
            client.answer_sasl(challenge.link, Step::Send("token".into()));
        }
    };
    until_phase(&process, Phase::Leaving, answering).await;
}

/// Polls all watches of a process, and checks their events. Ends when the run reaches `Leaving`,
/// when the watch set is closed, or when the client has ended.
async fn poll_watches(actor: Actor) {
    let Actor { process, client, watch_set, .. } = &actor;
    let mut states = client.states();
    let mut leave = pin!(process.reached(Phase::Leaving));
    poll_fn(|cx| {
        // The set wakes this task when a watch is added or has an event.
        watch_set.borrow_mut().waker = Some(cx.waker().clone());
        check_ready_events(process, watch_set, client.session());
        // Another task can stop this one with `WatchSet::stop_polling`.
        if watch_set.borrow().is_closed {
            return Poll::Ready(());
        }
        let pending_resyncs = std::mem::take(&mut watch_set.borrow_mut().pending_resyncs);
        for resync in pending_resyncs {
            process.spawn(read_after_resync(actor.clone(), resync));
        }
        let has_client_ended = poll_record_states(process, &mut states, cx).is_ready();
        if has_client_ended {
            return Poll::Ready(());
        }
        leave.as_mut().poll(cx)
    })
    .await;

    // Check the remaining events. `None` skips the check for watches of earlier sessions.
    check_ready_events(process, watch_set, None);
    // As in `killed`, drop the watchers outside the borrow.
    let watchers = watch_set.borrow_mut().close();
    drop(watchers);
}

/// Checks the events that have arrived. If `current_session` is given, also checks that the watches
/// of earlier sessions have ended.
fn check_ready_events(process: &Process, watch_set: &RefCell<WatchSet>, current_session: Option<SessionId>) {
    let checked = watch_set.borrow_mut().poll_events(process, current_session);
    process.expect(checked);
}

/// Reads the node of a persistent watch after a `Resync` error, so that the checks of its events
/// can resume.
async fn read_after_resync(Actor { process, client, shared, watch_set }: Actor, resync: Resync) {
    // `None` if the watch has been removed meanwhile.
    let location = watch_set.borrow().path(resync.watch);
    let Some((chroot, path)) = location else { return };
    let watching_client = match chroot.as_str() {
        "" => Ok(client),
        root => client.chroot(root),
    };
    let Ok(client) = watching_client else { return };
    // `check_at_rest` reports this read as hung unless `end_call` follows.
    let call = shared.borrow_mut().ledger.begin_call(process.number(), &format!("read {path} again"), process.now());
    let read = loop {
        let read = client.exists(&path).await;
        // An injected fault can make the server refuse the read. The watch's checks resume only
        // after a successful read, so retry.
        let is_refused = read.as_ref().is_err_and(|error| process.is_refusal(error));
        if !is_refused || client.sleep(RETRY_BACKOFF).await.is_err() {
            break read;
        }
    };
    shared.borrow_mut().ledger.end_call(call);
    if read.is_ok() {
        let read_zxid = client.last_zxid();
        // `finish_resync` works out which event is due next from the events that the watch has
        // received during the resync. So first take all those that arrived before the reply.
        check_ready_events(&process, &watch_set, client.session());
        process.oracle(|oracle| watch_set.borrow_mut().finish_resync(resync, read_zxid, oracle));
    }
}

/// Records each new state. Returns `Ready` when the client has ended.
fn poll_record_states(process: &Process, states: &mut States, cx: &mut Context<'_>) -> Poll<()> {
    while let Some(state) = ready!(pin!(states.next()).poll(cx)) {
        record_state(process, state);
    }
    Poll::Ready(())
}

/// Adds a client's new state to the trace and the coverage.
fn record_state(process: &Process, state: State) {
    process.note(|| format!("is told {state:?}"));
    process.count_in("state", state_name(&state));
    if let State::Ended(end) = state {
        process.count_in("end", names::end(end));
    }
}

fn state_name(state: &State) -> &'static str {
    match state {
        State::Connecting => "Connecting",
        State::Connected { read_only: true, .. } => "Connected, read-only",
        State::Connected { resumed: true, .. } => "Connected, resumed",
        State::Connected { .. } => "Connected",
        State::Suspended { .. } => "Suspended",
        State::PresumedLost => "PresumedLost",
        State::Ended(_) => "Ended",
    }
}
