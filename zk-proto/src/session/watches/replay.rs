//! Replays the session's watches after a reconnect.
//!
//! A server forgets the watches of a closed connection. So the session sends them to the next
//! server in `setWatches` frames. Each frame has a zxid, `since`, up to which all
//! events were delivered. If a node has changed after that, the server fires its one-shot watches
//! at once, but not its persistent ones.
//!
//! A path is *shared* if it has a persistent or recursive watch and a watch of another kind. A
//! server before 3.9 keeps only the last watch set on a path, so the order matters. The one-shot
//! watch is set first, and fires if a change was missed. The persistent watch then replaces it on
//! the server, and the session fires both watches from the persistent watch's events.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};
use core::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    PathKey, Registry, Stage, WatchId, WireMode,
    lists::{KindSet, List, ListSet, PERSISTENT_LISTS, can_carry, persistent_kinds},
};
use crate::{
    Instant, Zxid,
    code::OpCode,
    record::SetWatches,
    request::WatchKind,
    session::{
        Session,
        event::{Event, WatchGap},
        frames::{self, xid},
        link::phase::{Phase, Ready, SendState},
        requests::{
            entry::{Entry, Internal, Owner},
            send_queue::SendQueue,
        },
    },
    wire::{DecodeError, Decoder, Encoder, Text},
};

/// The size of a frame's length field and request header.
const HEAD_BYTES: usize = 4 + 8;
/// The size of a `setWatches2` record without paths: a zxid and five counts.
const EMPTY_BODY_BYTES: usize = 8 + 5 * 4;
/// The number of path lists in `setWatches`. `setWatches2` appends two for persistent watches.
const ONE_SHOT_LIST_COUNT: usize = 3;

/// How long to wait after a server was too busy to set watches, or to remove one.
pub(super) const THROTTLE_BACKOFF: Duration = Duration::from_millis(200);

/// The watches that still have to be replayed.
#[derive(Debug, Default)]
pub(in crate::session) struct Replay {
    /// Throttled frames whose back-off is over.
    to_resend: VecDeque<ReplayFrame>,
    /// The position in the replay that follows a reconnect.
    all_paths: Option<ReplayCursor>,
    /// The position in the extra replay that follows throttled frames.
    shared_paths: Option<ReplayCursor>,
}

impl Replay {
    pub(in crate::session) fn of_all() -> Self {
        Self { to_resend: VecDeque::new(), all_paths: Some(ReplayCursor::default()), shared_paths: None }
    }

    /// Queues throttled frames for a resend.
    ///
    /// Resent frames arrive out of order, which causes two problems on a shared path:
    ///
    /// * A resent one-shot watch replaces the persistent watch.
    /// * Until a persistent watch is resent, one-shot watches that rely on it miss changes.
    ///
    /// So the shared paths are replayed once more. That corrects the order, and fires the one-shot
    /// watches for missed changes.
    fn add_throttled(&mut self, mut throttled: Throttled) {
        if throttled.has_replay_frame() {
            self.shared_paths = Some(ReplayCursor::over_shared_paths());
        }
        self.to_resend.append(&mut throttled.frames);
    }

    /// Returns whether this began with a reconnect, rather than with a resend of throttled frames.
    pub(in crate::session) fn follows_reconnect(&self) -> bool {
        self.all_paths.is_some()
    }

    /// Returns whether this builds new frames from the registry, besides resending throttled ones.
    fn scans_registry(&self) -> bool {
        self.all_paths.is_some() || self.shared_paths.is_some()
    }

    /// Returns the next frame. It has at most `limit_bytes`, unless a single path is longer.
    /// `watches` is `None` if the session has never had a watch.
    pub(in crate::session) fn next<W: Clone>(
        &mut self,
        watches: Option<&mut Registry<W>>,
        since: Zxid,
        limit_bytes: usize,
    ) -> Option<ReplayFrame> {
        let watches = watches?;
        while let Some(throttled) = self.to_resend.pop_front() {
            if let Some(frame) = watches.update_throttled_frame(throttled) {
                return Some(frame);
            }
        }
        let mut cursors = [&mut self.all_paths, &mut self.shared_paths].into_iter().flatten();
        cursors.find_map(|cursor| watches.next_replay_frame(cursor, since, limit_bytes))
    }
}

/// An encoded `setWatches` request, waiting to be sent or resent.
///
/// Besides the replay, the session uses `setWatches` to set a single one-shot watch that the server
/// lacks. If throttled, both kinds are resent in the same way.
#[derive(Debug)]
pub(in crate::session) struct ReplayFrame {
    /// `SetWatches2` if there are persistent watches, otherwise `SetWatches`.
    pub(in crate::session) op: OpCode,
    /// `Internal::SetWatches` for the replay; another variant for a single watch.
    pub(in crate::session) purpose: Internal,
    pub(in crate::session) frame: Box<[Bytes]>,
}

/// Frames that a busy server has throttled. They wait here until the back-off ends.
#[derive(Debug)]
pub(in crate::session) struct Throttled {
    pub(in crate::session) until: Instant,
    pub(in crate::session) frames: VecDeque<ReplayFrame>,
}

impl Throttled {
    /// Returns whether the replay itself was throttled, and not just requests for single watches.
    fn has_replay_frame(&self) -> bool {
        self.frames.iter().any(|frame| matches!(frame.purpose, Internal::SetWatches { .. }))
    }
}

/// The position in a scan of the watched paths, which chooses the watches for each frame.
///
/// Usually one round over the watched paths is enough. But suppose that `/a` has a child watch and
/// a recursive watch. Both are needed, because the recursive watch omits children that the session
/// may not read.
///
/// Before 3.9, a server has two watch tables, data and child, with one watch per path in each
/// (ZOOKEEPER-4466). It sets the recursive watches of a frame last and in both tables, which would
/// replace the child watch. So the child watch is postponed to a second round. The recursive watch
/// survives that, because it needs only its entry in the data table.
#[derive(Clone, Copy, Debug, Default)]
struct ReplayCursor {
    /// The index in `Registry::paths` at which to continue.
    path_index: usize,
    /// How many entries of `WatchKind::ALL` are done for that path. Not 0 only if the previous
    /// frame became full in the middle of the path.
    kinds_done: usize,
    round: Round,
    only_shared_paths: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Round {
    #[default]
    First,
    /// The first round, once it has postponed a child watch.
    FirstOfTwo,
    Second,
}

impl ReplayCursor {
    /// Starts an extra replay of the shared paths. A frame that the server has throttled is resent
    /// late, so its watches may replace others there. This replay restores the order.
    fn over_shared_paths() -> Self {
        Self { only_shared_paths: true, ..Self::default() }
    }

    fn move_to(&mut self, path_index: usize) {
        self.path_index = path_index;
        self.kinds_done = 0;
    }

    /// Returns the kinds that remain for the first round.
    fn postpone_conflicting_child_watch(&mut self, mut kinds: KindSet) -> KindSet {
        if kinds.contains(WatchKind::PersistentRecursive) && kinds.contains(WatchKind::Child) {
            self.round = Round::FirstOfTwo;
            kinds.remove(WatchKind::Child);
        }
        kinds
    }
}

impl<W: Clone> Registry<W> {
    /// Returns the next frame, if any. The server will fire its watches for changes after `since`.
    fn next_replay_frame(&mut self, cursor: &mut ReplayCursor, since: Zxid, limit_bytes: usize) -> Option<ReplayFrame> {
        let frame = self.fill_frame(cursor, since, limit_bytes);
        if frame.is_some() || cursor.round != Round::FirstOfTwo {
            return frame;
        }
        cursor.round = Round::Second;
        cursor.move_to(0);
        self.fill_frame(cursor, since, limit_bytes)
    }

    /// Returns `None` at the end of the round.
    fn fill_frame(&mut self, cursor: &mut ReplayCursor, since: Zxid, limit_bytes: usize) -> Option<ReplayFrame> {
        let mut frame = FrameBuilder::new(limit_bytes);
        while let Some((path, next_index)) = self.paths.next(cursor.path_index) {
            let found_index = next_index - 1;
            let has_skipped_free_slots = found_index != cursor.path_index;
            if has_skipped_free_slots {
                cursor.move_to(found_index);
            }
            let kinds = self.prepare_path(path, cursor);
            for kind in WatchKind::ALL.into_iter().skip(cursor.kinds_done).filter(|kind| kinds.contains(*kind)) {
                if !frame.try_add(kind, self.paths.text(path)) {
                    // A kind's discriminant is its index in `ALL`.
                    cursor.kinds_done = kind as usize;
                    return frame.finish(since);
                }
                self.paths.get_mut(path).on_server.insert(List::of(kind));
            }
            cursor.move_to(next_index);
            // If the server is older than 3.9, the recursive watch replaces the persistent one, but
            // does not report `NodeChildrenChanged`. The session then tracks the child list itself.
            if kinds.contains(WatchKind::PersistentRecursive) && kinds.contains(WatchKind::Persistent) {
                self.track_children_if_replaced(path, since);
            }
        }
        frame.finish(since)
    }

    /// Returns the kinds to send in this round.
    fn prepare_path(&mut self, path: PathKey, cursor: &mut ReplayCursor) -> KindSet {
        if cursor.only_shared_paths && !self.is_shared(path) {
            return KindSet::EMPTY;
        }
        let needed = self.needed_kinds(path);
        // The server will have the `needed` kinds, so these decide which watches are carried.
        self.slots.recompute_carried(&mut self.paths.get_mut(path).watches, |watch| can_carry(needed, watch.kind));
        match cursor.round {
            Round::First | Round::FirstOfTwo => cursor.postpone_conflicting_child_watch(needed),
            Round::Second => self.second_round_kinds(path, needed),
        }
    }

    /// Returns only the child watch, if the path needs one and the server may lack it.
    fn second_round_kinds(&self, path: PathKey, needed: KindSet) -> KindSet {
        // If the recursive watch was dropped between the rounds, `may_be_replaced` is false, but
        // the postponed child watch must still be sent.
        let is_missing = !self.paths.get(path).on_server.contains(List::Child);
        let may_be_replaced = needed.contains(WatchKind::PersistentRecursive);
        let should_send = needed.contains(WatchKind::Child) && (is_missing || may_be_replaced);
        if should_send { KindSet::of(WatchKind::Child) } else { KindSet::EMPTY }
    }

    fn is_shared(&self, path: PathKey) -> bool {
        let watches = self.one_watch_per_kind_and_state(path);
        let lists = watches.fold(self.paths.get(path).on_server, |lists, watch| lists.with(List::of(watch.kind)));
        lists.overlaps(PERSISTENT_LISTS) && lists.len() > 1
    }

    fn needed_kinds(&self, path: PathKey) -> KindSet {
        let mut kinds = KindSet::EMPTY;
        let mut needs_carrier = false;
        for watch in self.one_watch_per_kind_and_state(path) {
            // Skip an unconfirmed watch, because its own request is still to set it.
            if watch.stage == Stage::Confirmed {
                kinds.insert(watch.kind);
            }
            needs_carrier |= watch.needs_carrier();
        }
        // A queued read that relies on a carrier was encoded without its watch flag. If the caller
        // has dropped the carrier since, set a persistent watch anyway, or the read gets no event.
        let has_carrier = kinds.contains(WatchKind::Persistent) || kinds.contains(WatchKind::PersistentRecursive);
        if needs_carrier && !has_carrier && !self.persistent_unsupported {
            kinds.insert(WatchKind::Persistent);
        }
        kinds
    }
}

/// Updates a throttled frame for its resend, because later requests and events may have overtaken
/// it. Before 3.9, an outdated frame would replace a newer watch on the same path.
impl<W: Clone> Registry<W> {
    /// Returns `None` if the frame has no watch left to set.
    #[cold]
    fn update_throttled_frame(&self, throttled: ReplayFrame) -> Option<ReplayFrame> {
        let Ok((since, watches)) = decode_frame(&throttled.frame) else { return Some(throttled) };
        if !matches!(throttled.purpose, Internal::SetWatches { .. }) {
            // Any further entries are carriers from an earlier resend.
            let (kind, path) = watches.first()?;
            return self.single_watch_frame(throttled.purpose, *kind, path, since);
        }
        let mut frame = FrameBuilder::new(usize::MAX);
        for (kind, path) in &watches {
            // Otherwise the watch has fired, or was removed.
            if self.lists_on_server(path).contains(List::of(*kind)) {
                frame.try_add(*kind, path);
            }
        }
        frame.finish(since)
    }

    /// Returns a frame that sets one watch, and behind it any carrier that the path has gained. The
    /// server sets both in one step, so the carrier misses no change.
    fn single_watch_frame(&self, purpose: Internal, kind: WatchKind, path: &str, since: Zxid) -> Option<ReplayFrame> {
        let on_server = self.lists_on_server(path);
        // A child tracker waits for the reply, even if its watch has fired.
        if !on_server.contains(List::of(kind)) && !matches!(purpose, Internal::SetTrackerWatch(_)) {
            return None;
        }
        let mut frame = FrameBuilder::new(usize::MAX);
        frame.try_add(kind, path);
        let carriers = persistent_kinds(on_server);
        if can_carry(carriers, kind) {
            for carrier in WatchKind::ALL.into_iter().filter(|carrier| carriers.contains(*carrier)) {
                frame.try_add(carrier, path);
            }
        }
        frame.finish(since).map(|frame| ReplayFrame { purpose, ..frame })
    }

    fn lists_on_server(&self, path: &str) -> ListSet {
        self.paths.find(path).map_or(ListSet::EMPTY, |key| self.paths.get(key).on_server)
    }
}

/// Returns the zxid of a `setWatches` or `setWatches2` frame, and its watches in wire order.
fn decode_frame(frame: &[Bytes]) -> Result<(Zxid, Vec<(WatchKind, Text)>), DecodeError> {
    let mut input = Decoder::new(frame.iter().flatten().skip(HEAD_BYTES).copied().collect());
    let since = Zxid(input.long()?);
    let mut watches = Vec::new();
    for kind in WatchKind::ALL {
        // `setWatches` ends after the one-shot lists.
        if input.remaining() == 0 {
            break;
        }
        for _ in 0..input.int()? {
            watches.push((kind, input.required_text()?));
        }
    }
    Ok((since, watches))
}

/// Encodes a `setWatches` request.
struct FrameBuilder {
    /// Indexed by `WatchKind`, whose variants are in wire order.
    lists: [PathList; WatchKind::ALL.len()],
    free_bytes: usize,
}

impl FrameBuilder {
    fn new(limit_bytes: usize) -> Self {
        Self { lists: Default::default(), free_bytes: limit_bytes.saturating_sub(HEAD_BYTES + EMPTY_BODY_BYTES) }
    }

    /// Returns `false` if the frame is full. The first path is added even if it is too long.
    fn try_add(&mut self, kind: WatchKind, path: &str) -> bool {
        let bytes = size_of::<i32>() + path.len();
        if bytes > self.free_bytes && has_paths(&self.lists) {
            return false;
        }
        self.free_bytes = self.free_bytes.saturating_sub(bytes);
        let list = &mut self.lists[kind as usize];
        list.count += 1;
        Encoder::new(&mut list.encoded).text(path);
        true
    }

    /// The server will fire the watches whose nodes have changed after `since`.
    fn finish(self, since: Zxid) -> Option<ReplayFrame> {
        has_paths(&self.lists).then(|| encode_frame(since, &self.lists))
    }
}

#[derive(Default)]
struct PathList {
    count: i32,
    encoded: BytesMut,
}

fn has_paths(lists: &[PathList]) -> bool {
    lists.iter().any(|list| list.count > 0)
}

fn encode_frame(since: Zxid, lists: &[PathList]) -> ReplayFrame {
    let (one_shot_lists, persistent_lists) = lists.split_at(ONE_SHOT_LIST_COUNT);
    let persistent = has_paths(persistent_lists);
    let (op, lists) = if persistent { (OpCode::SetWatches2, lists) } else { (OpCode::SetWatches, one_shot_lists) };
    let path_bytes: usize = lists.iter().map(|list| list.encoded.len()).sum();
    let mut body = BytesMut::with_capacity(EMPTY_BODY_BYTES + path_bytes);
    body.put_i64(since.0);
    for list in lists {
        body.put_i32(list.count);
        body.put_slice(&list.encoded);
    }
    let head = frames::head(xid::SET_WATCHES, op, body.len());
    ReplayFrame { op, purpose: Internal::SetWatches { persistent }, frame: Box::new([head, body.freeze()]) }
}

/// Writes a [`OpCode::SetWatches`] record that sets one watch again.
pub(super) fn encode_single_watch(path: &str, kind: WatchKind, since: Zxid, out: &mut Encoder<'_>) {
    let list = |list_kind| Some(if list_kind == kind { alloc::vec![Some(Text::from(path))] } else { Vec::new() });
    out.put(&SetWatches {
        relative_zxid: since,
        data_watches: list(WatchKind::Data),
        exist_watches: list(WatchKind::Exist),
        child_watches: list(WatchKind::Child),
    });
}

impl<W: Clone> Registry<W> {
    /// Patches queued requests that would replace a watch. Call it on a new connection, after
    /// replaying all watches (`setWatches`) and before sending any queued request.
    ///
    /// The session decides whether a watch is carried when it encodes the request (`WireMode`).
    /// After a reconnect, the watches or the server's version may differ, so more watches may need
    /// a carrier.
    ///
    /// Only the last byte changes: a read ends with its watch flag, an `addWatch` with its mode.
    #[cold]
    pub(in crate::session) fn adapt_queued_watch_requests<T>(&mut self, send_queue: &mut SendQueue<T>) {
        // For each path, the persistent kinds that earlier requests in the queue will set.
        let mut queued_kinds = BTreeMap::new();
        send_queue.rewrite_watch_flags(|entry| {
            let id = entry.watch()?;
            let watch = self.slots.get(id)?;
            let path = watch.path;
            let kind = watch.kind;
            let queued = queued_kinds.get(&path).copied().unwrap_or(KindSet::EMPTY);
            let existing = persistent_kinds(self.paths.get(path).on_server).union(queued);

            // The request of a carried watch has already been patched.
            let patch =
                if watch.carried { None } else { last_byte_for(self.wire_mode_given_kinds(existing, kind), entry.op) };
            if patch.is_some() {
                self.change(id, path, |watch| watch.carried = true);
            }
            if kind.is_persistent() {
                // Read the watch again: if it was just patched, it now requests the recursive kind.
                queued_kinds.insert(path, queued.with(self.slots.get(id)?.requested_kind()));
            }
            patch
        });
    }
}

/// Returns the request's new last byte, or `None` if it can stay as it is.
fn last_byte_for(wire_mode: WireMode, op: OpCode) -> Option<u8> {
    const NO_WATCH: u8 = 0;
    const MODE_RECURSIVE: u8 = 1;
    match (wire_mode, op) {
        (WireMode::WithoutFlag, OpCode::Exists | OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2) => {
            Some(NO_WATCH)
        }
        (WireMode::Recursive, OpCode::AddWatch) => Some(MODE_RECURSIVE),
        _ => None,
    }
}

/// Handles a `setWatches` that a busy server has throttled (refused), or not answered before a
/// disconnect.
///
/// The session resends a throttled frame with its zxid, and pauses all other requests until then.
/// But requests already in flight are answered while the frame's watches are not set. This has two
/// effects that callers can see:
///
/// * A reply can show a change before the event for that change arrives.
/// * Suppose such a request reads and watches `/a`, and the frame also names `/a`. The frame asks
///   for all changes since the disconnect, so the new watch can fire for a change that the read has
///   already shown.
///
/// Persistent watches miss all changes until the resend. So they get a `Resync` event before any
/// reply can show a missed change. The event tells the caller to reread its nodes. Those reads
/// queue behind the resent frame, so the watches are set again before the reads run.
impl<T, W: Clone> Session<T, W> {
    /// Stores a throttled `setWatches` for a resend, and starts or extends the back-off.
    #[cold]
    pub(in crate::session) fn handle_throttled_set_watches(&mut self, entry: &Entry<T>) {
        let (Phase::Ready(ready), &Owner::Session(internal)) = (&mut self.phase, &entry.owner) else { return };
        let until = self.now + THROTTLE_BACKOFF;
        let throttled =
            ready.throttled_replay.get_or_insert_with(|| Box::new(Throttled { until, frames: VecDeque::new() }));
        // Only replay frames contain persistent watches. One `Resync` covers the whole back-off, so
        // only the first throttled replay frame needs one.
        let needs_resync = matches!(internal, Internal::SetWatches { .. }) && !throttled.has_replay_frame();
        throttled.until = until;
        throttled.frames.push_back(ReplayFrame { op: entry.op, purpose: internal, frame: entry.owned_chunks().into() });
        // Send only pings until the back-off is over and all requests in flight are answered. Those
        // may include more frames that the server throttles.
        ready.send_state = SendState::PausedForBackoff;
        ready.pause_until_drained = true;
        if needs_resync {
            self.start_resync_events();
        }
    }

    /// Queues a `Resync` event if `id` is a persistent watch that the server has just set, and a
    /// throttled replay has yet to be resent.
    ///
    /// The resent frames ignore the new watch. Their one-shot watches can fire for changes that it
    /// has already reported. Before 3.9, they also replace it until the shared paths are replayed.
    pub(in crate::session) fn resync_if_replay_is_throttled(&mut self, id: WatchId) {
        if !matches!(&self.phase, Phase::Ready(ready) if ready.has_replay_to_resend()) {
            return;
        }
        let watch = self.watches.existing().and_then(|registry| registry.slots.get(id));
        if let Some(watch) = watch.filter(|watch| watch.is_confirmed_persistent()) {
            self.stats.watch_events += 1;
            self.events.push_back(Event::Watch { watch: watch.handle.clone(), event: Err(WatchGap::Resync) });
        }
    }

    /// Ends the back-off if it is due. Once nothing is in flight, the throttled frames go first.
    pub(in crate::session) fn retry_replay_if_due(&mut self) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        if let Some(throttled) = ready.throttled_replay.take_if(|throttled| throttled.until <= self.now) {
            ready.replay.get_or_insert_default().add_throttled(*throttled);
            ready.send_state = SendState::Running;
        }
    }

    /// Returns the oldest starting zxid of the `setWatches` requests that have yet to succeed on
    /// this connection, if there are any.
    ///
    /// The next replay must start there. Suppose that a throttled frame asks for the changes since
    /// zxid 5, and another reply raises `last_zxid` to 9. Starting at 9 would miss changes 6 to 9.
    pub(in crate::session) fn oldest_unrestored_zxid(&self, ready: &Ready<T>) -> Option<Zxid> {
        let unanswered = ready.in_flight.iter().chain(self.send_queue.iter()).filter_map(|entry| match entry.owner {
            Owner::Session(internal) => ready.zxid_if_set_watches(internal),
            Owner::Caller { .. } | Owner::Detached { .. } => None,
        });

        let backing_off = ready.throttled_replay.iter().flat_map(|throttled| &throttled.frames);
        let to_resend = ready.replay.iter().flat_map(|replay| &replay.to_resend);
        let throttled = backing_off.chain(to_resend).filter_map(|frame| ready.zxid_if_set_watches(frame.purpose));

        // Frames that have yet to be built from the session's watch registry.
        let has_more_to_replay = ready.replay.as_ref().is_some_and(|replay| replay.scans_registry());
        let rest_of_replay = has_more_to_replay.then_some(ready.replay_zxid);

        unanswered.chain(throttled).chain(rest_of_replay).min()
    }
}

impl<T> Ready<T> {
    /// Returns whether throttled replay frames wait for the back-off, or for the replies in flight.
    fn has_replay_to_resend(&self) -> bool {
        let is_backing_off = self.throttled_replay.as_ref().is_some_and(|throttled| throttled.has_replay_frame());
        is_backing_off || self.replay.as_ref().is_some_and(|replay| replay.shared_paths.is_some())
    }

    fn zxid_if_set_watches(&self, request: Internal) -> Option<Zxid> {
        match request {
            Internal::SetWatches { .. } => Some(self.replay_zxid),
            Internal::SetMissingWatch { since } => Some(since),
            // No other request sets a watch that must be replayed. The session's own child watches
            // (`SetTrackerWatch`) end with the connection.
            _ => None,
        }
    }
}
