//! How a member enters a double barrier.
//!
//! Each member creates an ephemeral child of the barrier's node, and waits for the child `ready`.
//! A member that counts enough members creates `ready`, which opens the barrier. The time until
//! `ready` is deleted is a *round*, identified by the `czxid` of `ready`.

use super::{
    DoubleBarrier, DoubleBarrierGuard, is_conflict,
    state::{EntryState, entry_state},
};
use crate::{
    SessionId, Zxid,
    client::{Error, Sleep},
    code::{CreateMode, ErrorCode},
    recipes::support::{
        futures::{BoxFuture, first, join},
        orphans::new_node_guid,
        protected::{self, NodeSpec, OwnNode},
        recheck::CheckedWatcher,
        session::{ErrorClass, retry_in_session, wait_for_session, wait_if_retryable_in_session},
    },
    request::Children,
};

/// How many times a call starts again because another client has deleted the member's node.
const MAX_RESTARTS: usize = 16;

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

/// One read of the barrier's children and of `ready`.
struct Snapshot {
    state: EntryState,
    names: Children,
    /// The data version of the barrier's node. A member raises it when it opens or closes the
    /// barrier, or enters an open one. A transaction that checks the old version then fails.
    barrier_version: i32,
    ready_watcher: CheckedWatcher,
}

struct Deadline<'a> {
    /// `None` if the caller waits without a limit.
    timer: &'a mut Option<Sleep>,
    /// Set when `timer` ends a `wait_for_change`.
    has_passed: bool,
}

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
                        let name = own.name().to_string();
                        let barrier = self.clone();
                        return Ok(Some(DoubleBarrierGuard { barrier, own: Some(own), name, session, round }));
                    }
                    Ok(Attempt::TimedOut) => return Ok(None),
                    Ok(Attempt::OwnNodeGone) if restarts_left > 0 => restarts_left -= 1,
                    Ok(Attempt::OwnNodeGone) => return Err(Error::Server(ErrorCode::NoNode)),
                    Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(None)
        })
    }

    async fn enter_with_new_node(&self, session: SessionId, deadline: &mut Deadline<'_>) -> Result<Attempt, Error> {
        // Dropping `own` deletes the node; `forget` skips that once the node is gone.
        let own = self.create_member_node(session).await?;
        loop {
            let mut snapshot = match retry_in_session(&self.client, || self.read_snapshot(session, &own)).await {
                Ok(snapshot) => snapshot,
                // The barrier's node is gone, and so are its children.
                Err(Error::Server(ErrorCode::NoNode)) => {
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
            EntryState::TooFewMembers => self.wait_for_change(own, snapshot, deadline).await?,
        }
        Ok(Step::ReadAgain)
    }

    async fn create_member_node(&self, session: SessionId) -> Result<OwnNode, Error> {
        let name = (self.member_name)(new_node_guid(&self.client, session, &self.path));
        let spec = NodeSpec {
            parent: &self.path,
            has_outer_container: false,
            prefix: &name,
            is_unique: true,
            data: &self.data,
            acl: self.acl.as_deref(),
            mode: CreateMode::Ephemeral,
        };
        protected::create(&self.client, session, &spec).await
    }

    /// Waits until `ready` or the member's own node changes, or the deadline passes.
    async fn wait_for_change(
        &self,
        own: &OwnNode,
        snapshot: &mut Snapshot,
        deadline: &mut Deadline<'_>,
    ) -> Result<(), Error> {
        let (_, stat, watcher) = self.client.get_data(own.path()).watch().in_session(own.session()).resend().await?;
        let mut own_watcher = CheckedWatcher::of_data(&self.client, own.path(), Some(stat), watcher);
        let timer = deadline.timer.as_mut();
        let time_up = async {
            match timer {
                Some(timer) => timer.await,
                None => std::future::pending().await,
            }
        };
        deadline.has_passed = first! {
            _ = snapshot.ready_watcher.changed() => false,
            _ = own_watcher.changed() => false,
            _ = time_up => true,
        };
        Ok(())
    }

    async fn read_snapshot(&self, session: SessionId, own: &OwnNode) -> Result<Snapshot, Error> {
        // List the children first, because `barrier_version` comes with that reply. If the barrier
        // opens or closes between the two reads, a transaction that checks this version fails. The
        // member then takes a new snapshot.
        let list = self.client.get_children(&self.path).in_session(session).resend();
        let watch_ready = self.client.exists(&self.ready_path).watch().in_session(session).resend();
        let (listed, watched) = join(list.into_future(), watch_ready.into_future()).await;
        let (names, stat) = listed?;
        let (ready_stat, watcher) = watched?;
        let watcher = CheckedWatcher::of_data(&self.client, &self.ready_path, ready_stat, watcher);
        let open_round = ready_stat.map(|stat| stat.czxid);
        let state = entry_state(own.name(), own.created(), names.iter(), open_round, self.min_members);
        Ok(Snapshot { state, barrier_version: stat.version, names, ready_watcher: watcher })
    }
}
