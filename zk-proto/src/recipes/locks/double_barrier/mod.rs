//! A double barrier: members begin a computation together, and end it together.
//!
//! Each member creates an ephemeral child of the barrier's node, and waits for the child `ready`. A
//! member that counts enough members in a [`roll_call`] creates `ready`, which opens the barrier.
//! The [round](DoubleBarrier) lasts until `ready` is deleted, and is identified by its `czxid`.
//!
//! To [`enter`] or [`leave`], a member reads the barrier's children, and derives its next step from
//! them. The last member to leave closes the barrier by deleting `ready`.

mod enter;
mod leave;
mod roll_call;
mod snapshot;

use core::{fmt, time::Duration};
use std::sync::Arc;

pub use leave::DoubleBarrierGuard;

use super::AcquireCall;
use crate::{
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    path,
    recipes::{data::update::Witness, nodes::cleanup::child, tasks::futures::first},
    record::Acl,
    session::Sent,
};

const READY: &str = "ready";

/// A barrier that lets members in when enough of them wait, and lets them out when all leave. Works
/// beside Curator's `DistributedDoubleBarrier` by default, and kazoo's `DoubleBarrier` with
/// [`DoubleBarrierLayout::Kazoo`].
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::DoubleBarrier;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let barrier = DoubleBarrier::new(&client, "/barriers/step-1", 3)?;
/// let inside = barrier.enter().await?;
/// // All three have come; each does its part.
/// inside.leave().await?;
/// // All three are done.
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// * The barrier opens only when the required number of members are waiting at the same moment.
///   The last one to arrive calls the roll, and only members that answer count. So a process that
///   has crashed and restarted counts once. A member answers while its `enter` is polled.
/// * Further members may enter while it is open. It closes when all have left. That ends a *round*,
///   and the path can be used for the next one.
/// * A member that [times out](Self::enter_within) never helps to open the barrier. If the barrier
///   opens just before the member withdraws, the member enters instead (CURATOR-318). The
///   exception is a member whose session ends before it can withdraw.
/// * If all members crash inside, and their sessions have expired, the next one to arrive does not
///   enter alone. It closes the barrier, and waits for a new round.
///
/// [`DoubleBarrierLayout::Kazoo`] weakens these guarantees on older releases of ClickHouse Keeper.
///
/// # Failures
///
/// * **A member crashes.** Its node stays until its session expires, and `leave` waits for that. If
///   it had called the roll, so does the opening, unless a further member arrives. If it was inside,
///   the barrier is still open, and it enters again at once, even if all others have crashed too.
/// * **The connection is lost.** The member continues after the reconnect, and a barrier that needs
///   its answer waits. On ClickHouse Keeper, a waiting member starts again in a new session.
/// * **The session expires, or another client deletes the member's node.** A member that is
///   entering starts again. One that is inside or leaving counts as having left. After an expiry,
///   `leave` still waits for the others.
/// * **The future or the [`DoubleBarrierGuard`] is dropped.** The client deletes the node in the
///   background. The node may already have helped to open the barrier, and the round can then end
///   without this member. The client's next `enter` first waits up to 1 s for the delete, so
///   that it does not join a round in which only its old node is left.
/// * **The program [blocks](crate::recipes#blocking) the driver.** The session can expire.
/// * **The server [refuses](crate::recipes#when-the-server-refuses) a request.** The call fails.
///   The client deletes its node as soon as the server allows that.
///
/// # Layout
///
/// | node | meaning |
/// |---|---|
/// | `<path>` | a persistent node, so that its version never repeats; delete it when you no longer use the barrier |
/// | `<path>/<uuid>-answers` | a member's ephemeral node; it rewrites the data to answer a roll call, or to enter late |
/// | `<path>/00000000<32 hex digits>-answers` | the same, with [`DoubleBarrierLayout::Kazoo`] |
/// | `<path>/ready` | exists while the barrier is open |
///
/// To open or close the barrier, or to enter an open one, a member also writes empty data to
/// `<path>`. To call the roll, it writes its name there. Each write raises the version, so that
/// transactions based on an older read fail.
///
/// A node without the suffix `-answers` counts without an answer. Curator, kazoo and version 0.2 of
/// this client create such nodes, and open the barrier without a roll call. Beside them, a
/// restarted member can count twice.
///
/// Curator's `DistributedDoubleBarrier` and kazoo's `DoubleBarrier` can take part, but then only
/// their guarantees hold. They do not raise the version, and mistake an old `ready` for a new one.
///
/// Members that use those libraries also have these limits:
///
/// * Curator creates `<path>` as a container. If the server deletes that, a delayed write can end
///   the next round early. So create the node with `ensure_path` first.
/// * After a crash, they can leave the node `ready` behind.
/// * If such a member gives up entering, it may have been counted already.
/// * If the last member to enter uses Curator, it can leave before the others. The event that the
///   barrier has opened reaches it while it waits to leave, and ends that wait
///   (apache/curator#416). It then deletes `ready`. On ClickHouse Keeper, a distant member with
///   the default layout can miss such a round and hang.
/// * kazoo's members stop waiting to leave when the node with the lowest name is gone. With
///   [`DoubleBarrierLayout::Kazoo`], that is a member of this client. If it crashes or drops its
///   guard, they leave before the others.
/// * Beside kazoo, `leave` may not wait for a member that has entered after the barrier opened.
#[doc(alias = "DistributedDoubleBarrier")]
#[derive(Clone)]
pub struct DoubleBarrier {
    client: Client,
    path: Arc<str>,
    ready_path: Arc<str>,
    min_members: usize,
    layout: DoubleBarrierLayout,
    data: Arc<[u8]>,
    acl: Option<Arc<[Acl]>>,
}

/// Which library's names and rules a member follows. Members of this client work together even if
/// their layouts differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DoubleBarrierLayout {
    /// The name begins with a UUID with dashes, as in Curator. A waiting member that has seen
    /// `ready` created enters, even if that node is already gone. On ClickHouse Keeper, it enters
    /// only if it finds the node.
    #[default]
    Curator,
    /// The name begins with eight zeros and 32 hex digits. The zeros make these members leave after
    /// kazoo's, which would otherwise wait for ever if two members open the barrier at once. kazoo
    /// deletes `ready` early, so a member that has seen it created enters, on every server.
    ///
    /// Use it only beside kazoo. Older releases of ClickHouse Keeper send that event even for a
    /// failed opening (ClickHouse/ClickHouse#79247). There, if one member gives up just as the last
    /// one arrives, the others can enter without it.
    Kazoo,
}

impl DoubleBarrier {
    /// Creates a barrier at `path` for at least `members` members. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when `path` is not a valid path.
    pub fn new(client: &Client, path: &str, members: usize) -> Result<Self, Error> {
        path::validate(path)?;
        Ok(Self {
            client: client.for_recipe(),
            path: path.into(),
            ready_path: child(path, READY).into(),
            min_members: members,
            layout: DoubleBarrierLayout::default(),
            data: Arc::new([]),
            acl: None,
        })
    }

    /// Sets which library's names and rules the member follows. Default: Curator's.
    pub fn layout(mut self, layout: DoubleBarrierLayout) -> Self {
        self.layout = layout;
        self
    }

    /// Sets the data of the member's node, such as a host name, for people to read. Default: empty.
    pub fn data(mut self, data: impl AsRef<[u8]>) -> Self {
        self.data = data.as_ref().into();
        self
    }

    /// Sets the access control list of the nodes.
    /// Default: the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.acl = Some(acl.into());
        self
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Waits until there are enough members, and enters.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server returns an error.
    ///
    #[doc = burst_docs!(contends)]
    pub async fn enter(&self) -> Result<DoubleBarrierGuard, Error> {
        let mut no_timer = None;
        match self.enter_before(&mut no_timer).await.map_err(self.client.at("DoubleBarrier::enter", &self.path))? {
            Some(inside) => Ok(inside),
            None => unreachable!("a member without a timer cannot time out"),
        }
    }

    /// Like [`enter`](Self::enter), but withdraws and fails with [`ErrorKind::NotAcquired`] after
    /// `limit`. Even the last member to arrive waits for the others to answer, so allow for their
    /// round trips.
    ///
    /// The call can exceed `limit` while disconnected, because it must ask the server whether the
    /// barrier has opened. If the session ends or may have expired first, it fails with
    /// [`ErrorKind::TimedOut`]. Nor does `limit` shorten the [wait for the delete](Self#failures)
    /// of a dropped member's node.
    ///
    /// # Errors
    ///
    /// As [`enter`](Self::enter).
    ///
    #[doc = burst_docs!(contends)]
    #[doc(alias = "enter_timeout")]
    pub fn enter_within(&self, limit: Duration) -> AcquireCall<'_, DoubleBarrierGuard> {
        AcquireCall::giving_up(Some(limit), self.client.at("DoubleBarrier::enter_within", &self.path), async move {
            let mut timer = Some(self.client.sleep(limit));
            let cut_off = async {
                self.client.sleep(limit).await?;
                self.client.sleep_until_lapse().await
            };
            first! {
                entered = self.enter_before(&mut timer) => entered,
                slept = cut_off => slept.and(Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into())),
            }
        })
    }
}

impl fmt::Debug for DoubleBarrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DoubleBarrier").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Returns the names of the members' nodes.
fn members<'a>(names: impl Iterator<Item = &'a str> + Clone) -> impl Iterator<Item = &'a str> + Clone {
    names.filter(|name| *name != READY && !Witness::is_at(name))
}

/// Returns whether a request has failed because the barrier has changed since it was read.
fn is_conflict(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::BadVersion | ErrorCode::NoNode | ErrorCode::NodeExists))
}
