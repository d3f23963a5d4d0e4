//! The background task of a `TreeCache` or `ChildrenCache`.
//!
//! # The problem
//!
//! A watch event says only that a node has changed, and events are lost while the client is
//! disconnected. If `/app/a` is set, the cache gets an event and must read that node. If the
//! connection drops, the cache cannot know what it has missed, and must check every node. The
//! server may also refuse or throttle any of these reads.
//!
//! # The approach
//!
//! The [`Mirror`](super::mirror::Mirror) holds the cached nodes and decides what to read, but does
//! no IO. The [`Engine`] sends the requests and runs the timers for it. [`run`] loops over three
//! steps:
//!
//! 1. [`Engine::poll_input`] waits for an [`Input`]: a session state, watch events, replies or a
//!    timer.
//! 2. [`Engine::handle_input`] passes the input to the mirror. For the event above, the mirror
//!    queues a read of `/app/a`. For the reply, it stores the new data.
//! 3. [`Engine::send_reads`] sends the reads that the mirror has queued.
//!
//! # Resyncs and staleness
//!
//! A *resync* checks every node against the server. After a disconnect, for example, the cache
//! reports itself as stale until a resync has finished. There are two levels of staleness:
//!
//! * [`CacheState::mark_view_stale`] tells callers that their view may be out of date, until the
//!   mirror has the replies that it needs. This is enough after a throttled read.
//! * `Mirror::require_resync` keeps that mark until a new resync has started and finished. This is
//!   necessary whenever events may have been missed.
//!
//! The engine uses one recursive watch, or one-shot watches on each node. It falls back to those if
//! the recursive watch is unsupported, denied or *noisy*: too many events are for nodes too deep to
//! be cached. A resync must wait for the recursive watch, or it could miss changes. One-shot
//! watches are set by the resync's own reads, so with them it needs only a connection.
//!
//! | situation | view | resync |
//! |---|---|---|
//! | the connection or the recursive watch is lost | marked stale | required, and started as soon as possible |
//! | a read is throttled, or the server refuses to read the root | marked stale | none |
//! | the root is readable again | still stale | started, unless the engine is waiting for a watch |
//! | the engine changes the kind of its watches | unchanged | started as soon as possible |

mod input;
mod reads;
mod replies;
mod watching;

use core::{pin::Pin, time::Duration};
use std::{
    collections::VecDeque,
    future::{Future, poll_fn},
    sync::Arc,
};

use super::{
    list_watch::NoiseMeter,
    mirror::{WatchMode, reads::ReadKind},
    periodic_check::{PeriodicCheck, check_next_node},
    quarantine::Quarantine,
    reread_limit,
    shared::CacheState,
    watches::Watches,
};
use crate::{
    SessionId, Zxid,
    client::{Background, Sleep, States, WatchEnd, WindowShare},
    recipes::support::{
        observable::Publisher,
        retry::{backoff::Backoff, trigger::RetryTrigger},
    },
    session::State,
};

use input::Input;
use reads::{ReadInFlight, Reply};
use watching::{FallbackReason, Watch};

/// How long the mirror may delay a removal. It delays removals while it reads new nodes, so that
/// the view does not lose a node before it shows the replacement. This time allows for a child list
/// and a data read on a slow connection.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps the cache up to date until all its handles are dropped or the client has ended.
pub(super) async fn run(client: Background, shared: Publisher<CacheState>, retry_trigger: Arc<RetryTrigger>) {
    let root = shared.with(|state| state.mirror.scope.root.clone());
    let watch = match shared.with(|state| state.mirror.watch_mode()) {
        WatchMode::Recursive => Watch::Recursive { watcher: None, add_watch_reply: None },
        WatchMode::PerNode => Watch::PerNode(Watches::default()),
    };
    let states = client.states();
    let mut engine = Engine {
        periodic_check: check_next_node(&client, &shared, None),
        client,
        root,
        states,
        shared,
        watch,
        reads: VecDeque::new(),
        replies: Vec::new(),
        window_share: WindowShare::default(),
        quarantine: Quarantine::default(),
        resend_watched_reads: false,
        session: None,
        is_connected: false,
        connection_number: 0,
        backoff: Backoff::LONG,
        retry_timer: None,
        retry_trigger,
        early_retry: None,
        throttle_pause: None,
        removal_timer: None,
        resync_start_zxid: Zxid(0),
        poll_count: 0,
        fallback_reason: None,
        noise: NoiseMeter::new(),
    };
    while let Some(input) = poll_fn(|cx| engine.poll_input(cx)).await {
        engine.handle_input(input);
        engine.send_reads();
        // An idle cache leaves its share of the session's request window to other recipes.
        if engine.reads.is_empty() {
            engine.window_share.release();
        }
    }
}

struct Engine {
    client: Background,
    root: Arc<str>,
    states: States,
    /// The mirror and the cache's status, shared with the cache's handles. Both `with` and `change`
    /// can modify them, but only `change` publishes a new view.
    shared: Publisher<CacheState>,
    watch: Watch,
    /// The reads in flight, oldest first. Replies arrive in the same order.
    reads: VecDeque<ReadInFlight>,
    /// Replies that have arrived but have not been applied to the mirror yet.
    replies: Vec<Reply>,
    /// How many reads the cache may have in flight: its share of the session's limit on requests in
    /// flight (the *request window*).
    window_share: WindowShare,
    /// Reads that are suspended because they have repeatedly caused disconnects.
    quarantine: Quarantine,
    /// Whether the session also resends reads that set a watch. It detects a read that keeps
    /// causing disconnects by counting resends, so this is set from a lost read until the mirror
    /// has caught up.
    resend_watched_reads: bool,
    /// The session of the latest connection, to detect a new session.
    session: Option<SessionId>,
    /// Whether the client is connected, as far as the engine knows. It sends reads only then.
    is_connected: bool,
    /// The number of the latest connection. Each read records it, so that a read lost on an old
    /// connection does not clear `is_connected`.
    connection_number: u32,
    /// The delays for `retry_timer`.
    backoff: Backoff,
    /// The timer for retrying refused reads and a failed `addWatch`.
    retry_timer: Option<Sleep>,
    /// Receives requests to retry before the back-off is over, after a read has failed with
    /// `NoAuth`. They come from callers of the cache's `synced`, and from `Client::add_auth`.
    retry_trigger: Arc<RetryTrigger>,
    /// Completes at the next such request. Set when a read fails with `NoAuth`.
    early_retry: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// The pause after the server has throttled a read. The engine sends no reads while it is set.
    throttle_pause: Option<Sleep>,
    removal_timer: Option<RemovalTimer>,
    /// The next periodic `exists`. It checks the nodes in turn, to find changes whose events the
    /// server has withheld because of an ACL.
    periodic_check: PeriodicCheck,
    /// The last zxid that the client had seen when the latest resync began. Once the resync is
    /// complete, the view includes every change up to this zxid.
    resync_start_zxid: Zxid,
    /// Counts the polls for input, so that the task can yield regularly.
    poll_count: u32,
    /// Set while one-shot watches are used as a fallback for the recursive watch.
    fallback_reason: Option<FallbackReason>,
    noise: NoiseMeter,
}

/// Limits how long the mirror delays one batch of removals.
struct RemovalTimer {
    batch_id: u32,
    sleep: Sleep,
}

impl Engine {
    fn handle_input(&mut self, input: Input) {
        match input {
            Input::SessionState(State::Connected { session, .. }) => self.handle_connected(session),
            Input::SessionState(
                State::Connecting | State::Suspended { .. } | State::PresumedLost | State::Ended(_),
            ) => {
                self.is_connected = false;
                self.update_removal_timer();
                self.mark_stale_and_require_resync();
            }
            Input::Events(events) => self.handle_events(events),
            Input::WatchEnded(WatchEnd::Unsupported) => {
                self.mark_stale_and_require_resync();
                self.fall_back_to_per_node(FallbackReason::Unsupported);
            }
            // The watch has ended with its session.
            Input::WatchEnded(_) => {
                self.mark_stale_and_require_resync();
                self.start_new_recursive_watch();
            }
            Input::WatchAdded(Ok(watcher)) => {
                // A burst of events must not overflow the watcher's queue, which forces a resync.
                // `poll_input` keeps the queue short.
                watcher.remove_event_limit();
                self.watch = Watch::Recursive { watcher: Some(watcher), add_watch_reply: None };
                self.start_resync();
            }
            Input::WatchAdded(Err(error)) => self.handle_add_watch_error(error),
            Input::WatchFired(path, read_kind) => self.shared.change(|state| match read_kind {
                ReadKind::Children => state.mirror.child_watch_fired(&path),
                // A `Presence` read waits for a missing root to be created.
                ReadKind::Node | ReadKind::Presence => state.mirror.queue_read(&path, ReadKind::Node),
            }),
            Input::Replies(replies) => {
                self.handle_replies(replies);
                self.update_removal_timer();
            }
            // One timer serves both a failed `addWatch` and refused reads. Each call does nothing
            // if it has nothing to retry.
            Input::BackoffOver => {
                self.add_recursive_watch_if_missing();
                self.shared.change(|state| state.mirror.retry_all_refused_reads());
            }
            // This only queues reads, so there is no new view to publish.
            Input::EarlyRetryRequested => self.shared.with(|state| state.mirror.retry_no_auth_reads()),
            // `send_reads` runs after every input, and is no longer held back.
            Input::ThrottlePauseOver => {}
            // The view now shows the removals without the new nodes, so it is stale.
            Input::RemovalTimeout => self.shared.change(|state| {
                state.mirror.force_removals();
                state.mark_view_stale();
            }),
            // The fallback from a noisy watch is over.
            Input::RetryRecursiveWatch => self.start_new_recursive_watch(),
            Input::NodeChecked((path, reply)) => {
                self.shared.change(|state| state.mirror.handle_periodic_check(&path, &reply));
                self.periodic_check = check_next_node(&self.client, &self.shared, Some(path));
            }
        }
    }

    /// Restores the watches after a connect or reconnect, which leads to a new resync.
    fn handle_connected(&mut self, session: SessionId) {
        let is_new_session = self.session != Some(session);
        self.session = Some(session);
        self.is_connected = true;
        self.backoff.reset();
        self.connection_number += 1;
        match &mut self.watch {
            // The resync starts once the watch is set. If the watch still exists, the session
            // restores it and reports the event `Resync`. If not, `Input::WatchAdded` follows.
            Watch::Recursive { .. } => self.add_recursive_watch_if_missing(),
            Watch::PerNode(watches) => {
                // One-shot watches end with their session.
                if is_new_session {
                    watches.clear();
                    self.shared.with(|state| state.mirror.forget_watches());
                }
                self.mark_stale_and_require_resync();
                self.start_resync();
            }
        }
    }

    /// Notes that events may be missed from now on. The view is stale until the next resync is
    /// done.
    fn mark_stale_and_require_resync(&self) {
        self.shared.change(|state| {
            state.mark_view_stale();
            state.mirror.require_resync();
        });
    }

    fn start_resync(&mut self) {
        self.resync_start_zxid = self.client.last_zxid();
        // Above this size, comparing the `Stat` first is cheaper than rereading the data.
        let max_reread_bytes = reread_limit(&self.client);
        self.shared.change(|state| state.mirror.start_resync(max_reread_bytes));
    }

    /// Starts a timer for each new batch of delayed removals. Stops it while disconnected: the
    /// replacements cannot be read then, so the view keeps the deleted nodes.
    fn update_removal_timer(&mut self) {
        let delayed_batch = self.shared.with(|state| state.mirror.delayed_removal_batch());
        let timed_batch = self.removal_timer.as_ref().map(|timer| timer.batch_id);
        if !self.is_connected {
            self.removal_timer = None;
        } else if delayed_batch != timed_batch {
            self.removal_timer =
                delayed_batch.map(|batch_id| RemovalTimer { batch_id, sleep: self.client.sleep(REMOVAL_TIMEOUT) });
        }
    }

    fn retry_later(&mut self) {
        if self.retry_timer.is_none() {
            self.retry_timer = Some(self.backoff.wait(&self.client));
        }
    }
}
