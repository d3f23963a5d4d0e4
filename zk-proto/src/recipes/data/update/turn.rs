//! Lets one client's updates of a node take turns, so that they do not make each other retry.
//!
//! A turn ends when the update's write is answered. The reply shows the node, so the next update
//! needs no read. But while this client writes in every round trip, no other client's write can
//! succeed. So after a few writes, an update reads again. After a conflict, the next updates all do.
//!
//! An update that writes nothing leaves its read to the next.

use core::{
    sync::atomic::{AtomicU8, Ordering::Relaxed},
    time::Duration,
};
use std::sync::{Arc, OnceLock};

use super::{Found, Update};
use crate::{
    client::Client,
    recipes::{
        requests::session::wait_for_close,
        tasks::{
            background_poll::BackgroundPoll,
            futures::first,
            observable::Observable,
            registry::PerPath,
            turns::{Turn, Turns},
        },
    },
    record::Acl,
};

/// A client with a backlog then writes in four of five round trips, and leaves the fifth to others.
const WRITES_PER_READ: u8 = 4;

/// A read leaves another client every second round trip. This many last longer than its first back-offs.
const READS_AFTER_CONFLICT: u8 = 16;

/// The node, and whether it is more open than the update's ACL.
pub(super) type Read = (Option<Found>, bool);

/// Says which updates may use a [`Read`].
#[derive(Clone, Copy)]
pub(super) struct ReadOrigin {
    /// The last update that had begun when the request was sent.
    last_user: u64,
    /// How many writes this client has made since the actual read.
    writes: u8,
}

/// The key is the ACL with which a [`Read`] compares the node's.
type Shared = PerPath<Option<Arc<[Acl]>>, Updates>;

struct Updates {
    turns: Turns,
    /// The node as the previous update has read or written it.
    left_read: Observable<Option<(ReadOrigin, Read)>>,
    /// How many of the next updates read because of a conflict.
    forced_reads: AtomicU8,
    /// Started by the first update that has to wait.
    skipping: OnceLock<BackgroundPoll<()>>,
}

impl Default for Updates {
    fn default() -> Self {
        Self {
            turns: Turns::default(),
            left_read: Observable::new(None),
            forced_reads: AtomicU8::new(0),
            skipping: OnceLock::new(),
        }
    }
}

/// The turn of one attempt.
pub(super) struct UpdateTurn {
    shared: Arc<Shared>,
    turn: Turn,
}

impl UpdateTurn {
    pub(super) fn join(update: &Update) -> Self {
        let shared = Shared::get_or_default(&update.client, &update.path, update.acl_to_compare().cloned());
        Self { turn: shared.turns.join(shared.clone()), shared }
    }

    /// Waits for at most half of `time_left`. Under overload, each update would otherwise get its turn
    /// too late to finish.
    pub(super) async fn wait(&self, client: &Client, time_left: Option<Duration>) {
        if self.turn.has_come() {
            return;
        }
        self.shared.skipping.get_or_init(|| {
            let (turns, background) = (self.shared.turns.clone(), client.for_background());
            BackgroundPoll::start(client, Box::pin(async move { turns.skip_unpolled_calls(&background).await }))
        });
        let wait = async {
            first! {
                () = self.turn.wait() => {},
                () = wait_for_close(client) => {},
            }
        };
        match time_left {
            // The read reports that the client has ended.
            Some(time_left) => _ = client.limit_time(time_left / 2, wait).await,
            None => wait.await,
        }
    }

    /// Returns what the previous update has left, unless that may be older than this update. Also
    /// returns the origin of the result, or of a read that is sent now.
    pub(super) fn take_left_read(&self) -> (ReadOrigin, Option<Read>) {
        match self.shared.left_read.with(Option::take) {
            Some((origin, read)) if self.turn.number() <= origin.last_user => (origin, Some(read)),
            Some(_) | None => (ReadOrigin { last_user: self.shared.turns.last_number(), writes: 0 }, None),
        }
    }

    /// Returns the origin of the reply to a write that is sent now.
    pub(super) fn origin_of_write(&self, read: ReadOrigin) -> ReadOrigin {
        ReadOrigin { last_user: self.shared.turns.last_number(), writes: read.writes + 1 }
    }

    pub(super) fn leave_read(&self, origin: ReadOrigin, read: Read) {
        self.shared.left_read.with(|left| *left = Some((origin, read)));
    }

    /// Leaves the node as this update has written it, unless the next one has to read.
    pub(super) fn leave_written(&self, origin: ReadOrigin, written: Found) {
        let is_forced = self.shared.forced_reads.try_update(Relaxed, Relaxed, |reads| reads.checked_sub(1)).is_ok();
        if origin.writes < WRITES_PER_READ && !is_forced {
            // No update sets a node that is too open.
            self.leave_read(origin, (Some(written), false));
        }
    }

    pub(super) fn note_conflict(&self) {
        self.shared.forced_reads.store(READS_AFTER_CONFLICT, Relaxed);
    }

    pub(super) fn turn(&self) -> &Turn {
        &self.turn
    }
}

/// An update that still has its turn was cancelled, or has failed. If its caller's time was up, the
/// oldest of the others would run out of time too, and under overload none would ever finish.
impl Drop for UpdateTurn {
    fn drop(&mut self) {
        self.turn.pass_to_newest();
    }
}
