//! Warns when a watch is silent because the credentials may not read its node.
//!
//! Servers accept a watch on any path. Since 3.8.4 and 3.9.2, they withhold the events of nodes
//! that the client may not read (CVE-2024-23944). No event reports a new access control list.

use std::{mem, time::Duration};

use zk_proto::{
    acl::Perms,
    client::{Client, Error, WatchEnd, Watcher},
    code::ErrorCode,
    record::Stat,
    session::{State, WatchedEvent},
};

use super::{
    lists::grants_anyone,
    walk::{has_same_list, walk_tree, walked_nodes},
};
use crate::{
    failure::{Exit, Failure},
    interrupt,
    note::note,
    session::Session,
};

/// How long a watch may be silent before its node is checked again. That costs less than
/// heartbeats.
const RECHECK_INTERVAL: Duration = Duration::from_secs(8);
/// The most nodes below the root of a tree that is checked. Each takes a request, and events wait
/// meanwhile.
const CHECKED_NODES: usize = 1000;

/// What ends the wait for an event.
pub(crate) enum Next {
    /// The watcher's next item.
    Watched(Option<Result<WatchedEvent, WatchEnd>>),
    /// The node has become readable, and the server may have withheld events until now.
    Readable,
}

/// Whether the session may read a watched node.
pub(crate) struct ReadPermission<'a> {
    client: Client,
    request_timeout: Duration,
    path: &'a str,
    /// The node when its data was last read. Data may be large, so each list is tried once.
    last_read: Option<Stat>,
    is_denied: bool,
}

impl<'a> ReadPermission<'a> {
    pub(crate) fn new(session: &Session, path: &'a str) -> Self {
        let client = session.client.clone();
        Self { client, request_timeout: session.request_timeout, path, last_read: None, is_denied: false }
    }

    /// Warns if the node has become unreadable. Fails only at Ctrl-C.
    pub(crate) fn check(&mut self) -> Result<(), Failure> {
        match interrupt::wait(self.try_read())? {
            Ok(()) | Err(Error::Server(ErrorCode::NoNode)) => self.is_denied = false,
            Err(Error::Server(ErrorCode::NoAuth)) if !mem::replace(&mut self.is_denied, true) => warn(self.path),
            // The watch itself reports the loss of a connection or a session.
            Err(_) => {}
        }
        Ok(())
    }

    /// As [`check`](Self::check), and also names an unreadable node below, if the tree is small.
    pub(crate) fn check_tree(&mut self, session: &Session) -> Result<(), Failure> {
        self.check()?;
        let count = interrupt::wait(self.client.get_all_children_number(self.path).timeout(self.request_timeout))?;
        if !count.is_ok_and(|count| usize::try_from(count).is_ok_and(|count| count <= CHECKED_NODES)) {
            return Ok(());
        }
        let walk = walk_tree(&self.client, session, self.path)?.paths_only();
        let mut below = walked_nodes(walk, self.path).map_while(Result::ok).skip(1).take(CHECKED_NODES);
        let denied = below.find(|(_, listed)| listed.as_ref().is_err_and(|error| error.code() == Exit::NoAuth as u8));
        if let Some((position, _)) = denied {
            warn(&position.path);
        }
        interrupt::check()
    }

    /// Waits for the next event of the node's watch, and checks the node while there is none.
    pub(crate) fn next_event(&mut self, watcher: &mut Watcher) -> Result<Next, Failure> {
        loop {
            match interrupt::wait(self.client.timeout(RECHECK_INTERVAL, watcher.next()))? {
                Ok(event) => return Ok(Next::Watched(event)),
                Err(Error::TimedOut { .. }) if matches!(self.client.state(), State::Connected { .. }) => {
                    let was_denied = self.is_denied;
                    self.check()?;
                    if was_denied && !self.is_denied {
                        return Ok(Next::Readable);
                    }
                }
                Err(Error::TimedOut { .. }) => {}
                // The client has ended, so the watcher says why.
                Err(_) => return interrupt::wait(watcher.next()).map(Next::Watched),
            }
        }
    }

    async fn try_read(&mut self) -> Result<(), Error> {
        // The permission "a" allows this too.
        let (acl, stat) = self.client.get_acl(self.path).timeout(self.request_timeout).await?;
        if grants_anyone(&acl, Perms::READ) || self.last_read.as_ref().is_some_and(|last| has_same_list(last, &stat)) {
            return Ok(());
        }
        match self.client.get_data(self.path).timeout(self.request_timeout).await {
            Ok(_) | Err(Error::ReplyTooLarge { .. }) => self.last_read = Some(stat),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

fn warn(path: &str) {
    note(format_args!(
        "zk: warning: {path}: your credentials (\"zk whoami\") lack the permission to read this node, so the server \
         may report none of its changes"
    ));
}
