//! Entering: a member creates its node, and acts on [`Snapshot`]s until it is inside or times out.

use super::{
    DoubleBarrier, DoubleBarrierGuard, DoubleBarrierLayout, is_conflict, kazoo, members,
    snapshot::{EntryState, Snapshot},
};
use crate::{
    SessionId, Zxid,
    client::{Error, ErrorKind, Sleep},
    code::{CreateMode, ErrorCode},
    recipes::support::{
        cleanup::{child, wait_for_removals},
        futures::{BoxFuture, first},
        orphans::new_node_guid,
        own_node::OwnNode,
        protected::{self, NodeSpec},
        recheck::CheckedWatcher,
        session::{ErrorClass, wait_for_session, wait_if_retryable_in_session},
    },
    request::{Children, Create2},
    session::Sent,
};

/// How many times a call starts again because another client has deleted the member's node.
const MAX_RESTARTS: usize = 16;

/// The steps of entering.
impl DoubleBarrier {
    /// Enters, and starts over if the session ends or the member's node is deleted. Returns `None`
    /// if the member gives up because `timer` has expired.
    pub(super) fn enter_before<'a>(
        &'a self,
        timer: &'a mut Option<Sleep>,
    ) -> BoxFuture<'a, Result<Option<DoubleBarrierGuard>, Error>> {
        Box::pin(async move {
            let mut restarts_left = MAX_RESTARTS;
            let mut deadline = Deadline { timer, has_passed: false };
            while !deadline.has_passed {
                let session = wait_for_session(&self.client).await?;
                match self.enter_with_new_node(session, &mut deadline).await {
                    Ok(Attempt::Inside { own, round }) => {
                        return Ok(Some(DoubleBarrierGuard::new(self.clone(), own, round)));
                    }
                    Ok(Attempt::TimedOut) => return Ok(None),
                    // The member has withdrawn, and the reply was lost.
                    Ok(Attempt::OwnNodeGone) if deadline.has_passed => return Ok(None),
                    Ok(Attempt::OwnNodeGone) if restarts_left > 0 => restarts_left -= 1,
                    Ok(Attempt::OwnNodeGone) => return Err(ErrorKind::Server(ErrorCode::NoNode).into()),
                    Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => {}
                    Err(error) => return Err(error),
                }
            }
            // The member's node is gone, so no server has said whether the barrier opened in time.
            Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into())
        })
    }

    async fn enter_with_new_node(&self, session: SessionId, deadline: &mut Deadline<'_>) -> Result<Attempt, Error> {
        // The node of a call that this client has just cancelled must not count as another member.
        wait_for_removals(&self.client, &self.path, |_| true).await;
        // Dropping `own` deletes the node; `forget` skips that once the node is gone.
        let (own, first_snapshot) = self.create_member_node(session).await?;
        let mut read = match first_snapshot {
            Some(snapshot) => Ok(snapshot),
            None => Snapshot::read(self, &own).await,
        };
        loop {
            let mut snapshot = match read {
                Ok(snapshot) => snapshot,
                // The barrier's node is gone, and so are its children.
                Err(error) if error.is_server_code(ErrorCode::NoNode) => {
                    own.forget();
                    return Ok(Attempt::OwnNodeGone);
                }
                Err(error) => return Err(error),
            };
            let step = self.act_on(&mut snapshot, &own, deadline).await;
            match step {
                Ok(Step::Inside(round)) => return Ok(Attempt::Inside { own, round }),
                Ok(Step::TimedOut) => {
                    own.forget();
                    return Ok(Attempt::TimedOut);
                }
                Ok(Step::OwnNodeGone) => {
                    own.forget();
                    return Ok(Attempt::OwnNodeGone);
                }
                Ok(Step::ReadAgain) => {}
                // The barrier has changed since the snapshot, so read it again.
                Err(error) if is_conflict(&error) => {}
                Err(error) => wait_if_retryable_in_session(&self.client, error).await?,
            }
            read = self.read_again(&own, snapshot).await;
        }
    }

    /// Also returns the first snapshot, if that was read along with the create.
    async fn create_member_node(&self, session: SessionId) -> Result<(OwnNode, Option<Snapshot>), Error> {
        let guid = new_node_guid(&self.client, session, &self.path);
        let name = match self.layout {
            DoubleBarrierLayout::Curator => guid.dashed(),
            DoubleBarrierLayout::Kazoo => kazoo::member_name(guid),
        };
        let spec = NodeSpec {
            parent: &self.path,
            has_outer_container: false,
            has_persistent_parent: true,
            prefix: &name,
            is_unique: true,
            data: &self.data,
            acl: self.acl.as_deref(),
            mode: CreateMode::Ephemeral,
        };
        match self.layout {
            DoubleBarrierLayout::Curator => Ok((protected::create(&self.client, session, &spec).await?, None)),
            DoubleBarrierLayout::Kazoo => kazoo::create_and_read(self, session, &spec).await,
        }
    }

    async fn read_again(&self, own: &OwnNode, previous: Snapshot) -> Result<Snapshot, Error> {
        match self.layout {
            // Trusts no event, because older releases of Keeper send one for a failed opening.
            DoubleBarrierLayout::Curator => {
                drop(previous);
                Snapshot::read(self, own).await
            }
            DoubleBarrierLayout::Kazoo => kazoo::read_again(self, own, previous).await,
        }
    }

    async fn act_on(&self, snapshot: &mut Snapshot, own: &OwnNode, deadline: &mut Deadline<'_>) -> Result<Step, Error> {
        let session = own.session();
        match snapshot.state {
            EntryState::OwnNodeGone => return Ok(Step::OwnNodeGone),
            EntryState::OpenedAfterArrival(round) => return Ok(Step::Inside(round)),
            EntryState::OpenedBeforeArrival(round) => {
                // A latecomer may join a round only while another member is still inside.
                if let Some(member) = self.find_member_inside(session, &snapshot.names, round).await? {
                    self.enter_late(own, &member).await?;
                    return Ok(Step::Inside(round));
                }
                // All members of that round are gone, but have left `ready` behind.
                self.close_abandoned_round(session, snapshot.barrier_version).await?;
            }
            EntryState::EnoughMembers => self.open(session, &snapshot.names, snapshot.barrier_version).await?,
            // Only this state has to wait, so only it can time out.
            EntryState::TooFewMembers if deadline.has_passed => {
                // Fails as a conflict if the barrier has opened since the snapshot.
                self.withdraw(session, own, snapshot.barrier_version).await?;
                return Ok(Step::TimedOut);
            }
            EntryState::TooFewMembers => {
                // If each member kept its list, memory would grow with the square of their number.
                snapshot.names = Children::default();
                self.wait_for_change(own, snapshot, deadline).await?;
            }
        }
        Ok(Step::ReadAgain)
    }

    /// Waits until `ready` or the member's own node changes, or the deadline passes.
    async fn wait_for_change(
        &self,
        own: &OwnNode,
        snapshot: &mut Snapshot,
        deadline: &mut Deadline<'_>,
    ) -> Result<(), Error> {
        let (_, stat, watcher) = self.client.get_data(own.path()).watch().in_session(own.session()).await?;
        let mut own_watcher = CheckedWatcher::of_data(&self.client, own.path(), Some(stat), watcher);
        let timer = deadline.timer.as_mut();
        let time_up = async {
            match timer {
                Some(timer) => timer.await,
                None => std::future::pending().await,
            }
        };
        deadline.has_passed = first! {
            _ = snapshot.ready_changed() => false,
            _ = own_watcher.changed() => false,
            _ = time_up => true,
        };
        Ok(())
    }
}

/// The transactions that a member sends while it tries to enter.
///
/// A member first reads the `version` of the barrier's node and the `names` of its children. Both
/// can change before the member writes.
///
/// For example, member `a` times out just as member `b` opens the barrier. Opening writes empty
/// data to the barrier's node, to raise its version. `a` tries to delete its own node, in a
/// transaction that checks the old version. That fails, so `a` enters after all.
impl DoubleBarrier {
    /// Opens the barrier, if the first `min_members` members still exist. Any others may have left.
    async fn open(&self, session: SessionId, names: &Children, version: i32) -> Result<(), Error> {
        let checked: Vec<String> =
            members(names.iter()).take(self.min_members).map(|name| child(&self.path, name)).collect();
        let mut multi = self.client.multi().set_data(&self.path, b"", version);
        for path in &checked {
            multi = multi.check(path, None);
        }
        let create_ready = Create2 { acl: self.acl.as_deref(), ..Create2::new(&self.ready_path, b"") };
        multi.create_with(create_ready).in_session(session).await.map(|_| ())
    }

    /// Closes a barrier that is still open from its previous round: all those members have gone
    /// without deleting `ready`.
    async fn close_abandoned_round(&self, session: SessionId, version: i32) -> Result<(), Error> {
        let multi = self.client.multi().set_data(&self.path, b"", version).delete(&self.ready_path, None);
        multi.in_session(session).await.map(|_| ())
    }

    /// Deletes the member's own node after a timeout. Fails if the barrier has opened since it was
    /// last read, because the member is then inside.
    async fn withdraw(&self, session: SessionId, own: &OwnNode, version: i32) -> Result<(), Error> {
        let multi = self.client.multi().check(&self.path, version);
        multi.delete(own.path(), None).in_session(session).await.map(|_| ())
    }

    /// Returns the path of a member that is inside: it came before the barrier opened, or has
    /// [entered late](Self::enter_late).
    async fn find_member_inside(
        &self,
        session: SessionId,
        names: &Children,
        opened_at: Zxid,
    ) -> Result<Option<String>, Error> {
        for name in members(names.iter()) {
            let path = child(&self.path, name);
            let stat = self.client.exists(&path).in_session(session).retry_throttled().await?;
            // `enter_late` marks a node by setting its data, which raises its version above 0.
            if stat.is_some_and(|stat| stat.czxid < opened_at || stat.version > 0) {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Enters a barrier that is already open, provided that `member` is still inside.
    ///
    /// Marks the node `own` as inside by setting its data. Also raises the version of the barrier's
    /// node, so that a concurrent attempt to close the barrier fails.
    async fn enter_late(&self, own: &OwnNode, member: &str) -> Result<(), Error> {
        let multi =
            self.client.multi().check(member, None).check(&self.ready_path, None).set_data(&self.path, b"", None);
        multi.set_data(own.path(), &*self.data, None).in_session(own.session()).await.map(|_| ())
    }
}

/// The result of trying to enter with one node.
enum Attempt {
    Inside { own: OwnNode, round: Zxid },
    TimedOut,
    OwnNodeGone,
}

/// The result of acting on one [`Snapshot`].
enum Step {
    Inside(Zxid),
    /// The deadline has passed, and the member has deleted its node.
    TimedOut,
    OwnNodeGone,
    ReadAgain,
}

struct Deadline<'a> {
    /// `None` if the caller waits without a limit.
    timer: &'a mut Option<Sleep>,
    /// Set when `timer` ends a `wait_for_change`.
    has_passed: bool,
}
