//! Detects that the server may have withheld events of a watched node from `watch`.
//!
//! A server sends no event for a node that the session may not read, and none for a change of an
//! ACL. So the node is checked whenever the watch has been silent. A denial can begin and end
//! between two checks, but it leaves traces in the node's `Stat`.

use std::time::Duration;

use zk_blocking::Wait;
use zk_proto::{
    client::{Client, Error, ErrorKind, Watcher},
    code::ErrorCode,
    record::Stat,
    session::{State, WatchedEvent, WatchedEventKind},
};

use crate::{
    failure::{Exit, Failure},
    interrupt,
    session::Session,
    tree::{read_permission::ReadPermission, walk::is_same_node_and_acl},
};

/// How long a watch may be silent before its node is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(8);

/// One change of the ACL begins a denial, and another ends it.
const ACL_CHANGES_OF_A_DENIAL: u32 = 2;

/// What is known about the watched node, from the last check and the events since.
#[derive(Clone, Copy)]
enum Node {
    /// No check has got an answer since the last gap.
    Unknown,
    Missing,
    /// An event has reported its creation, so it was readable with its first ACL.
    Created,
    Readable(Stat),
    Unreadable,
}

/// The result of [`WithheldEvents::next_event`].
pub(super) enum WatchUpdate {
    /// What [`Watcher::recv`] has returned.
    FromWatcher(Result<WatchedEvent, Error>),
    /// The node may have been unreadable, so the server may have withheld events.
    Gap,
}

pub(super) struct WithheldEvents<'a> {
    pub(super) permission: ReadPermission<'a>,
    client: Client,
    request_timeout: Duration,
    path: &'a str,
    is_recursive: bool,
    node: Node,
}

impl<'a> WithheldEvents<'a> {
    pub(super) fn new(session: &Session, path: &'a str, is_recursive: bool) -> Self {
        Self {
            permission: ReadPermission::new(session, path),
            client: session.client.clone(),
            request_timeout: session.request_timeout,
            path,
            is_recursive,
            node: Node::Unknown,
        }
    }

    /// Forgets earlier changes. Call this once the watch is set, and before reporting a gap.
    pub(super) fn start_over(&mut self) -> Result<(), Failure> {
        self.node = self.check()?.unwrap_or(Node::Unknown);
        Ok(())
    }

    /// Records that the server has refused a read of the node, and warns if that still holds.
    pub(super) fn handle_denial(&mut self) -> Result<(), Failure> {
        self.node = Node::Unreadable;
        self.permission.check()
    }

    /// Records an event that the caller has taken from the watcher itself.
    pub(super) fn handle_event(&mut self, event: &WatchedEvent) {
        match event.kind {
            _ if *event.path != *self.path => {}
            WatchedEventKind::NodeCreated => self.node = Node::Created,
            WatchedEventKind::NodeDeleted => self.node = Node::Missing,
            _ => {}
        }
    }

    /// Waits for the watcher's next item, or until a check shows that events may be missing.
    pub(super) fn next_event(&mut self, watcher: &mut Watcher) -> Result<WatchUpdate, Failure> {
        let item = loop {
            let item = interrupt::wait(self.client.timeout(CHECK_INTERVAL, watcher.recv()))?;
            match item.as_ref().map_err(Error::kind) {
                Err(ErrorKind::TimedOut { .. }) if matches!(self.client.state(), State::Connected { .. }) => {}
                Err(ErrorKind::TimedOut { .. }) => continue,
                // The client has ended. The watcher's next item tells why.
                Err(ErrorKind::Ended { .. }) => break interrupt::wait(watcher.recv())?,
                Ok(_) | Err(_) => break item,
            }
            let Some(node) = self.check()? else { continue };
            // The event of a change arrives before any reply that shows the change.
            if let Some(item) = watcher.recv().wait_or_none(Duration::ZERO) {
                break item;
            }
            let has_gap = self.has_gap_before(node);
            self.node = node;
            if has_gap {
                return Ok(WatchUpdate::Gap);
            }
        };
        if let Ok(event) = &item {
            self.handle_event(event);
        }
        Ok(WatchUpdate::FromWatcher(item))
    }

    /// Returns whether events may be missing on the way from the known state to `now`.
    fn has_gap_before(&self, now: Node) -> bool {
        let may_have_been_denied =
            |from: i32, to: &Stat| to.aversion.wrapping_sub(from).cast_unsigned() >= ACL_CHANGES_OF_A_DENIAL;
        match (self.node, now) {
            (Node::Unknown, _) | (_, Node::Unreadable) | (Node::Missing, Node::Missing) => false,
            (Node::Created, Node::Readable(now)) => may_have_been_denied(0, &now),
            (Node::Readable(last), Node::Readable(now)) if last.czxid == now.czxid => {
                // The `Stat` does not show changes of descendants.
                let may_have_changed = self.is_recursive || last.mzxid != now.mzxid || last.pzxid != now.pzxid;
                may_have_changed && may_have_been_denied(last.aversion, &now)
            }
            // The node was unreadable, or was created or deleted without an event.
            _ => true,
        }
    }

    /// Returns the node's state, or `None` without an answer. Warns if it has become unreadable.
    fn check(&mut self) -> Result<Option<Node>, Failure> {
        let node = match interrupt::wait(self.client.get_acl(self.path).timeout(self.request_timeout))? {
            Ok((_, stat)) if matches!(&self.node, Node::Readable(last) if is_same_node_and_acl(last, &stat)) => {
                Node::Readable(stat)
            }
            // The permission `ADMIN` also lets a session read the ACL.
            Ok((_, stat)) => match self.permission.require() {
                Ok(()) => Node::Readable(stat),
                Err(failure) if failure.is(Exit::NoAuth) => Node::Unreadable,
                Err(failure) => return Err(failure),
            },
            Err(error) => match error.kind() {
                ErrorKind::Server(ErrorCode::NoAuth) => Node::Unreadable,
                ErrorKind::Server(ErrorCode::NoNode) | ErrorKind::NoChroot(_) => Node::Missing,
                // The watcher reports a lost connection or session, so this check need not.
                _ => return Ok(None),
            },
        };
        // `permission` warns once for each denial, so it must also see the end of one.
        if matches!(self.node, Node::Unreadable) != matches!(node, Node::Unreadable) {
            self.permission.check()?;
        }
        Ok(Some(node))
    }
}
