//! Lets one client's updates of a node take turns, so that they do not make each other retry.
//!
//! A turn ends when the update's write is answered. Sending the next read directly behind that write
//! would be twice as fast, but leave other clients no round trip in which the node is unchanged.
//!
//! An update that writes nothing leaves its read to the next.

use core::time::Duration;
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

/// The node, and whether it is more open than the update's ACL.
pub(super) type Read = (Option<Found>, bool);

/// The key is the ACL with which a [`Read`] compares the node's.
type Shared = PerPath<Option<Arc<[Acl]>>, Updates>;

struct Updates {
    turns: Turns,
    /// A read after which nothing was written, and the last update that had begun before it.
    left_read: Observable<Option<(u64, Read)>>,
    /// Started by the first update that has to wait.
    skipping: OnceLock<BackgroundPoll<()>>,
}

impl Default for Updates {
    fn default() -> Self {
        Self { turns: Turns::default(), left_read: Observable::new(None), skipping: OnceLock::new() }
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

    /// Returns what the previous update has left, unless it was read before this one began. Also
    /// returns the last update that may use the result, or a read that is sent now.
    pub(super) fn take_left_read(&self) -> (u64, Option<Read>) {
        match self.shared.left_read.with(Option::take) {
            Some((last_user, read)) if self.turn.number() <= last_user => (last_user, Some(read)),
            Some(_) | None => (self.shared.turns.last_number(), None),
        }
    }

    pub(super) fn leave_read(&self, last_user: u64, read: Read) {
        self.shared.left_read.with(|left| *left = Some((last_user, read)));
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
