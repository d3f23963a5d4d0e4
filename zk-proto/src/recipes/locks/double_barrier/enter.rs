//! Enters the barrier. A member creates its node, and acts on [`Snapshot`]s until it is inside or
//! times out.

use super::{
    DoubleBarrier, DoubleBarrierGuard, DoubleBarrierLayout, is_conflict, members,
    roll_call::{ANSWERS_SUFFIX, Attendance},
    snapshot::{EntryState, Snapshot},
};
use crate::{
    SessionId, Zxid,
    client::{Error, ErrorKind, Sleep},
    code::{CreateMode, ErrorCode},
    recipes::{
        lost_write::protected::NodeSpec,
        nodes::{
            cleanup::{child, wait_for_removals},
            orphans::new_node_guid,
            own_node::OwnNode,
        },
        requests::{
            recheck::CheckedWatcher,
            session::{ErrorClass, wait_for_session, wait_if_retryable_in_session},
        },
        tasks::futures::{BoxFuture, first, join_all, select_all},
    },
    record::Stat,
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
        let mut last_answer = own.created();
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
            let step = self.act_on(&mut snapshot, &own, &mut last_answer, deadline).await;
            match step {
                Ok(EnterStep::Inside(round)) => return Ok(Attempt::Inside { own, round }),
                Ok(EnterStep::TimedOut) => {
                    own.forget();
                    return Ok(Attempt::TimedOut);
                }
                Ok(EnterStep::OwnNodeGone) => {
                    own.forget();
                    return Ok(Attempt::OwnNodeGone);
                }
                Ok(EnterStep::ReadAgain) => {}
                // The barrier has changed since the snapshot, so read it again.
                Err(error) if is_conflict(&error) => {}
                Err(error) => wait_if_retryable_in_session(&self.client, error).await?,
            }
            read = snapshot.read_again(self, &own).await;
        }
    }

    /// Also returns the first snapshot, if that was read along with the create.
    async fn create_member_node(&self, session: SessionId) -> Result<(OwnNode, Option<Snapshot>), Error> {
        let guid = new_node_guid(&self.client, session, &self.path);
        let name = match self.layout {
            DoubleBarrierLayout::Curator => format!("{}{ANSWERS_SUFFIX}", guid.dashed()),
            // Sorts before the names of kazoo, so that a member of this client leaves last. kazoo
            // deletes `ready` only when it begins to leave. If a slower member creates `ready` again,
            // and kazoo is the last to leave, it takes that node for a member and waits for it.
            DoubleBarrierLayout::Kazoo => format!("00000000{}{ANSWERS_SUFFIX}", guid.to_hex()),
        };
        let spec = NodeSpec {
            parent: &self.path,
            has_outer_container: false,
            has_persistent_parent: true,
            deletes_new_parent: false,
            prefix: &name,
            is_unique: true,
            data: &self.data,
            acl: self.acl.as_deref(),
            mode: CreateMode::Ephemeral,
        };
        Snapshot::read_behind_create(self, session, &spec).await
    }

    /// `last_answer` is the zxid of the member's last answer to a roll call, or else of its create.
    async fn act_on(
        &self,
        snapshot: &mut Snapshot,
        own: &OwnNode,
        last_answer: &mut Zxid,
        deadline: &mut Deadline<'_>,
    ) -> Result<EnterStep, Error> {
        let session = own.session();
        let awaited = match snapshot.state {
            EntryState::OwnNodeGone => return Ok(EnterStep::OwnNodeGone),
            EntryState::OpenedAfterArrival(round) => return Ok(EnterStep::Inside(round)),
            EntryState::OpenedBeforeArrival(round) => {
                // A latecomer may join a round only while another member is still inside.
                if let Some(member) = self.find_member_inside(session, &snapshot.names, round).await? {
                    self.enter_late(own, &member).await?;
                    return Ok(EnterStep::Inside(round));
                }
                // All members of that round are gone, but have left `ready` behind.
                self.close_abandoned_round(own, snapshot.barrier_version).await?;
                return Ok(EnterStep::ReadAgain);
            }
            EntryState::EnoughMembers => match self.try_to_open(snapshot, own, deadline.has_passed).await? {
                Opening::Advanced => return Ok(EnterStep::ReadAgain),
                Opening::WaitsFor(awaited) => awaited,
            },
            EntryState::TooFewMembers => Awaited::Arrival,
        };
        if deadline.has_passed {
            // Fails as a conflict if the barrier has opened since the snapshot.
            self.withdraw(session, own, snapshot.barrier_version).await?;
            return Ok(EnterStep::TimedOut);
        }
        // If each member kept its list, memory would grow with the square of their number.
        snapshot.names = Children::default();
        let is_caller = matches!(awaited, Awaited::Answers(_));
        if !is_caller && *last_answer < snapshot.last_write {
            *last_answer = self.answer_roll_call(own).await?;
        }
        self.wait_for_change(own, snapshot, awaited, deadline).await?;
        Ok(EnterStep::ReadAgain)
    }

    /// Takes the next step towards opening a barrier that has enough nodes.
    async fn try_to_open(&self, snapshot: &Snapshot, own: &OwnNode, has_timed_out: bool) -> Result<Opening, Error> {
        let mut attendance = Attendance::without_roll_call(self, snapshot, own);
        if attendance.present.len() < self.min_members {
            match self.find_caller(snapshot, own).await? {
                Some(caller) if caller == own.name() => attendance = Attendance::read(self, snapshot, own).await?,
                Some(caller) => return Ok(Opening::WaitsFor(Awaited::Caller(child(&self.path, &caller)))),
                None if has_timed_out => return Ok(Opening::WaitsFor(Awaited::Arrival)),
                None => return self.call_roll(own, snapshot.barrier_version).await.map(|()| Opening::Advanced),
            }
        }
        let Some(counted) = attendance.present.get(..self.min_members) else {
            return Ok(Opening::WaitsFor(Awaited::Answers(attendance.into_awaited(self.min_members))));
        };
        self.open(own.session(), counted, snapshot.barrier_version).await?;
        Ok(Opening::Advanced)
    }

    /// Returns the name of the member that has called the roll since `own` arrived, if it is still
    /// there. Fails as a conflict if the barrier's node has changed since the snapshot.
    async fn find_caller(&self, snapshot: &Snapshot, own: &OwnNode) -> Result<Option<String>, Error> {
        if snapshot.last_write < own.created() {
            return Ok(None);
        }
        let (caller, stat) = self.client.get_data(&self.path).in_session(own.session()).await?;
        if stat.mzxid != snapshot.last_write {
            return Err(ErrorKind::Server(ErrorCode::BadVersion).into());
        }
        Ok(members(snapshot.names.iter()).find(|name| name.as_bytes() == caller).map(str::to_owned))
    }

    /// Watches the member's own node, the barrier's node and the awaited ones. Returns `None` if a
    /// change has already happened.
    async fn watch_nodes(
        &self,
        own: &OwnNode,
        last_write: Zxid,
        awaited: Awaited,
    ) -> Result<Option<Vec<CheckedWatcher>>, Error> {
        // Each node comes with the `mzxid` that it must still have, if its data matters.
        let watch = async |path: &str, seen: Option<Zxid>| {
            let (_, stat, watcher) = self.client.get_data(path).watch().in_session(own.session()).await?;
            let is_unchanged = seen.is_none_or(|seen| seen == stat.mzxid);
            Ok::<_, Error>(is_unchanged.then(|| CheckedWatcher::of_data(&self.client, path, Some(stat), watcher)))
        };
        let others = match awaited {
            Awaited::Arrival => Vec::new(),
            Awaited::Caller(path) => vec![(path, None)],
            Awaited::Answers(silent) => silent.into_iter().map(|(path, stat)| (path, Some(stat.mzxid))).collect(),
        };
        let mut watches = vec![watch(own.path(), None), watch(&self.path, Some(last_write))];
        for (path, seen) in &others {
            watches.push(watch(path, *seen));
        }
        join_all(watches).await.into_iter().collect()
    }

    /// Waits until `ready` or a [watched node](Self::watch_nodes) changes, or the deadline passes.
    async fn wait_for_change(
        &self,
        own: &OwnNode,
        snapshot: &mut Snapshot,
        awaited: Awaited,
        deadline: &mut Deadline<'_>,
    ) -> Result<(), Error> {
        let Some(mut watchers) = self.watch_nodes(own, snapshot.last_write, awaited).await? else { return Ok(()) };
        let node_changed = select_all(Vec::from_iter(watchers.iter_mut().map(CheckedWatcher::changed)));
        let timer = deadline.timer.as_mut();
        let time_up = async {
            match timer {
                Some(timer) => timer.await,
                None => std::future::pending().await,
            }
        };
        deadline.has_passed = first! {
            _ = snapshot.ready_changed() => false,
            _ = node_changed => false,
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
    /// Opens the barrier, if the `counted` members still exist. Any others may have left.
    async fn open(&self, session: SessionId, counted: &[String], version: i32) -> Result<(), Error> {
        let mut multi = self.client.multi().set_data(&self.path, b"", version);
        for path in counted {
            multi = multi.check(path, None);
        }
        let create_ready = Create2 { acl: self.acl.as_deref(), ..Create2::new(&self.ready_path, b"") };
        multi.create_with(create_ready).in_session(session).await.map(|_| ())
    }

    /// Closes a barrier that is still open from its previous round: all those members have gone
    /// without deleting `ready`.
    ///
    /// Also checks the node `own`, so that a late copy of this write fails in a recreated container,
    /// whose versions repeat.
    async fn close_abandoned_round(&self, own: &OwnNode, version: i32) -> Result<(), Error> {
        let multi = self.client.multi().set_data(&self.path, b"", version).check(own.path(), None);
        multi.delete(&self.ready_path, None).in_session(own.session()).await.map(|_| ())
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
enum EnterStep {
    Inside(Zxid),
    /// The deadline has passed, and the member has deleted its node.
    TimedOut,
    OwnNodeGone,
    ReadAgain,
}

/// The result of one step towards opening the barrier.
enum Opening {
    /// The member has called the roll, or opened the barrier.
    Advanced,
    WaitsFor(Awaited),
}

/// What a member waits for while the barrier is closed.
enum Awaited {
    /// A further member, which will call the roll.
    Arrival,
    /// The member at this path, which has called the roll.
    Caller(String),
    /// An answer to its own roll call, from one of the members at these paths.
    Answers(Vec<(String, Stat)>),
}

struct Deadline<'a> {
    /// `None` if the caller waits without a limit.
    timer: &'a mut Option<Sleep>,
    /// Set when `timer` ends a `wait_for_change`.
    has_passed: bool,
}
