//! The background task of a `NodeCache`: reads the node, publishes it, and waits for its watch.
//!
//! A server sends no event for a node that the client may not read. So the watch is a
//! [`CheckedWatcher`], which also polls for changes.

use std::{
    future::{Future, pending},
    pin::Pin,
    sync::Arc,
};

use super::{
    NodeState, NodeView,
    read::{NodeRead, read},
};
use crate::{
    client::{Background, Error, Sleep, States},
    recipes::support::{
        futures::first,
        observable::Publisher,
        recheck::CheckedWatcher,
        retry::{
            backoff::Backoff,
            trigger::{NO_AUTH, RetryTrigger},
        },
    },
    session::State,
};

type Read = Pin<Box<dyn Future<Output = Result<NodeRead, Error>> + Send>>;

/// What the task waits for, besides the session's states.
enum Waiting {
    Reply(Read),
    Connection,
    /// A watch event, or the end of the back-off before a retry.
    Change {
        watcher: Option<CheckedWatcher>,
        retry: Option<Sleep>,
    },
}

enum Input {
    /// All handles were dropped, or the client is closing.
    End,
    State(State),
    NodeRead(Result<NodeRead, Error>),
    /// The watch has fired, or the back-off is over.
    ReadAgain,
    /// The watch has ended with its session, or the timer with the client.
    SessionOver,
}

/// After this many consecutive reads lost to a disconnect, the read itself is the likely cause: its
/// reply may be too large for the network. A rolling restart of five servers loses fewer.
const SUSPICIOUS_LOST_READS: u32 = 6;

struct Task {
    /// Lets callers ask for an early retry, and learn of its failure.
    retry_trigger: Arc<RetryTrigger>,
    publisher: Publisher<NodeView>,
    path: String,
    client: Background,
    is_connected: bool,
    /// The delay before a failed read is retried.
    backoff: Backoff,
    lost_reads: u32,
}

/// Reads the node whenever it changes, until all handles were dropped or the client has ended.
pub(super) async fn run(
    client: Background,
    path: String,
    publisher: Publisher<NodeView>,
    retry_trigger: Arc<RetryTrigger>,
) {
    let mut task =
        Task { retry_trigger, publisher, path, client, is_connected: false, backoff: Backoff::LONG, lost_reads: 0 };
    // `states` yields the current state first, so a connected client reads at once.
    let mut states = task.client.states();
    let mut waiting = Waiting::Connection;
    loop {
        let early_retry = task.early_retry(task.may_retry_early(&waiting));
        let input = first! {
            input = next_input(&task.publisher, &mut states, &mut waiting) => input,
            () = early_retry => Input::ReadAgain,
        };
        waiting = match input {
            Input::End => return,
            Input::State(State::Connected { .. }) => task.handle_connected(waiting),
            Input::State(State::Connecting | State::Suspended { .. } | State::PresumedLost | State::Ended(_)) => {
                task.is_connected = false;
                task.update_view(|view| view.is_stale = true);
                waiting
            }
            Input::ReadAgain => task.start_uncached_read(waiting),
            Input::NodeRead(Ok(read)) => task.handle_reply(read),
            Input::NodeRead(Err(Error::Lost)) => task.handle_lost_read(),
            Input::SessionOver | Input::NodeRead(Err(Error::Ended { .. })) => {
                task.lost_reads = 0;
                Waiting::Connection
            }
            // A failed read has set no watch.
            Input::NodeRead(Err(error)) => task.retry_later(error, None),
        };
    }
}

impl Task {
    /// Returns whether `retry_trigger` may cut the back-off short. It may after `NoAuth`, because a
    /// new ACL or new credentials can allow the read without firing a watch.
    fn may_retry_early(&self, waiting: &Waiting) -> bool {
        let is_reading = matches!(waiting, Waiting::Reply(_));
        let is_denied = !is_reading && self.publisher.with(|view| view.trouble == Some(NO_AUTH));
        self.is_connected && is_denied
    }

    async fn early_retry(&self, is_allowed: bool) {
        if !is_allowed {
            return pending().await;
        }
        // Boxed, because few caches ever need it.
        Box::pin(self.retry_trigger.triggered(&self.client)).await;
    }

    fn handle_connected(&mut self, waiting: Waiting) -> Waiting {
        self.is_connected = true;
        if self.lost_reads >= SUSPICIOUS_LOST_READS {
            return match waiting {
                // The pending read may belong to an ended session, so replace it.
                Waiting::Reply(_) => self.start_uncached_read(waiting),
                // Reading probably causes the disconnects, so keep backing off.
                Waiting::Connection | Waiting::Change { .. } => waiting,
            };
        }
        self.backoff.reset();
        // Read after every reconnect, because the server may reject the restored watch. After an
        // error, ignore the cached state: only `get_data` shows that the node is readable again.
        let cached = self.publisher.with(|view| view.trouble.is_none().then(|| view.node.clone()));
        self.start_read(cached, waiting)
    }

    fn handle_reply(&mut self, read: NodeRead) -> Waiting {
        self.lost_reads = 0;
        match read {
            NodeRead::Node(node, watcher) => {
                self.backoff.reset();
                self.update_view(|view| *view = NodeView { node, is_stale: !self.is_connected, trouble: None });
                Waiting::Change { watcher: Some(watcher), retry: None }
            }
            // `get_data` was denied, but `exists` has set a watch.
            NodeRead::Denied(error, watcher) => self.retry_later(error, Some(watcher)),
        }
    }

    fn retry_later(&mut self, error: Error, watcher: Option<CheckedWatcher>) -> Waiting {
        self.publish_error(error);
        Waiting::Change { watcher, retry: Some(self.backoff.wait(&self.client)) }
    }

    fn handle_lost_read(&mut self) -> Waiting {
        self.lost_reads += 1;
        if self.lost_reads < SUSPICIOUS_LOST_READS {
            return Waiting::Connection;
        }
        let retry = self.backoff.wait(&self.client);
        self.publish_error(Error::LostRepeatedly { connections: self.lost_reads });
        Waiting::Change { watcher: None, retry: Some(retry) }
    }

    fn start_uncached_read(&self, before: Waiting) -> Waiting {
        self.start_read(None, before)
    }

    /// Starts a read. If an `exists` confirms the `cached` state, large data is not downloaded
    /// again. The old watch is dropped only after the read, so that the node stays watched.
    fn start_read(&self, cached: Option<NodeState>, before: Waiting) -> Waiting {
        let client = self.client.clone();
        let path = self.path.clone();
        let watcher = match before {
            Waiting::Change { watcher, .. } => watcher,
            Waiting::Reply(_) | Waiting::Connection => None,
        };
        Waiting::Reply(Box::pin(async move {
            let found = read(&client, &path, cached).await;
            drop(watcher);
            found
        }))
    }

    fn publish_error(&self, error: Error) {
        self.update_view(|view| {
            view.is_stale = true;
            view.trouble = Some(error);
        });
        self.retry_trigger.report_failed_read();
    }

    /// Changes the view, and wakes waiting callers if the view differs afterwards.
    fn update_view(&self, change: impl FnOnce(&mut NodeView)) {
        self.publisher.update(|view| {
            let before = view.clone();
            change(view);
            !view.is_same_as(&before)
        });
    }
}

async fn next_input(publisher: &Publisher<NodeView>, states: &mut States, waiting: &mut Waiting) -> Input {
    let node = async {
        match waiting {
            Waiting::Reply(read) => Input::NodeRead(read.await),
            Waiting::Connection => pending().await,
            Waiting::Change { watcher, retry } => wait_for_change(watcher, retry).await,
        }
    };
    first! {
        () = publisher.unsubscribed() => Input::End,
        state = states.next_while_open() => state.map_or(Input::End, Input::State),
        input = node => input,
    }
}

async fn wait_for_change(watcher: &mut Option<CheckedWatcher>, sleep: &mut Option<Sleep>) -> Input {
    let event = async {
        match watcher {
            Some(watcher) => watcher.changed().await,
            None => pending().await,
        }
    };
    let backoff_over = async {
        match sleep {
            Some(sleep) => sleep.await,
            None => pending().await,
        }
    };
    first! {
        event = event => event.map_or(Input::SessionOver, |_| Input::ReadAgain),
        slept = backoff_over => slept.map_or(Input::SessionOver, |()| Input::ReadAgain),
    }
}
