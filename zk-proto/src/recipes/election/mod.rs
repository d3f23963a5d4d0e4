//! Leader election, first come, first served.
//!
//! A [`LeaderLatch`] describes an election, and a [`Candidate`] takes part in it. A
//! [`LeaderObserver`] shows the leader to other processes.

// `campaign` is the background task of a candidate, which waits in the queue of `contention` and
// guards its node as a lock's. The two share `status`. Begin reading at `campaign`.

mod campaign;
mod candidate;
mod epoch;
mod layout;
mod leadership;
mod observer;
mod on_suspend;
mod status;

use super::contention::ContenderQueue;
use crate::{
    client::{Client, Error},
    record::Acl,
};

pub use super::contention::Participant;
pub use candidate::{Candidate, LeadOutcome};
pub use epoch::EpochError;
pub use layout::ElectionLayout;
pub use leadership::{Leadership, LeadershipLoss, Term};
pub use observer::{LeaderObserver, Observation, Observed};
pub use on_suspend::OnSuspend;

/// An election among clients on any machine. One of them leads at a time, in the order in which
/// they came, and each learns when its term begins and ends.
///
/// [`lead`](Candidate::lead) waits for a term, and runs a job until it is done or the term is lost:
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{LeaderLatch, LeadOutcome};
/// # async fn example(client: Client) -> Result<(), Error> {
/// // Dropping the candidate withdraws it, so keep it in a variable.
/// let candidate = LeaderLatch::new(&client, "/elections/report")?.campaign();
/// let job = candidate.lead(async |term| {
///     candidate.transaction(&term).set_data("/report", b"mine", None).await
/// });
/// match job.await? {
///     LeadOutcome::Done(written) => println!("{:?}", written?),
///     LeadOutcome::Lost(why) => println!("the job was dropped: {why}"),
/// }
/// # Ok(())
/// # }
/// ```
///
/// To follow each change of leadership instead:
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{LeaderLatch, Leadership};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let latch = LeaderLatch::new(&client, "/elections/report")?.data(b"host-7:8080");
/// let candidate = latch.campaign();
///
/// let mut known = candidate.leadership();
/// loop {
///     known = candidate.changed(&known).await;
///     match &known {
///         Leadership::Leading(term) => {
///             // The server applies this write only if the candidate still leads.
///             candidate.transaction(term).set_data("/report", b"mine", None).await?;
///         }
///         Leadership::Refused(error) => eprintln!("refused: {error}"),
///         Leadership::Over => return Ok(()),
///         _ => println!("not the leader"),
///     }
/// }
/// # }
/// ```
///
/// # What it guarantees
///
/// The leader's node has the lowest number below the election's path, and the server has shown it
/// as one of this session. A candidate sees gains and losses of leadership in turn. There is a
/// leader as soon as any candidate can lead. The end of a term wakes one waiting candidate.
///
/// Between the end of one term and the beginning of the next there is no leader. No election can
/// stop a leader that was paused for longer than its session lived, and that goes on as if it still
/// led. So:
///
/// * Put writes to ZooKeeper itself into a [`transaction`](Candidate::transaction), which fails as
///   a whole when the term is over.
/// * Send the [fencing token](Term::fencing_token) with writes to other systems, which refuse a
///   token lower than one that they have seen; or the [epoch](Candidate::epoch), where the numbers
///   must be consecutive.
/// * Stop all other work by [`valid_until`](Candidate::valid_until), and wait for
///   [`changed`](Candidate::changed) beside it.
///
/// Effects of faults and other events:
///
/// * **connection lost**
///   * while waiting: the candidate keeps its place
///   * while leading: as [`OnSuspend`] says; the node stays, and when the client reconnects in time
///     the same term goes on, with the same token
/// * **session expired**
///   * while waiting: the candidate goes to the end of the queue, in the next session
///   * while leading: [`LeadershipLoss::SessionOver`], then the same
/// * **[`Candidate`] is dropped**: its node is deleted in the background, even if its creation is
///   still under way
/// * **the program [blocks](crate::recipes#blocking) the driver**: the session can expire, and
///   another client takes over while the blocking work goes on
/// * **another client deletes the node, or the whole election**
///   * while waiting: the candidate goes to the end of the queue
///   * while leading: [`LeadershipLoss::Removed`], then the same
/// * **[`relinquish`](Candidate::relinquish)**
///   * while waiting: nothing
///   * while leading: [`LeadershipLoss::GivenUp`] at once, then the candidate goes to the end of
///     the queue
///   * while the term is interrupted: the same, but the state keeps its earlier reason
/// * **the server [refuses](crate::recipes#when-the-server-refuses)**: [`Leadership::Refused`], and
///   retries after 0.1 to 10 s; a leader that cannot read its node does as [`OnSuspend`] says
/// * **the client is closed**: [`Leadership::Over`]
/// * **the counter of the path is at its end** (2³¹ nodes were created below it)
///   * while waiting: candidates go in the order of creation
///   * while leading: nothing
///
/// The client creates the election's node when it is missing, as a container, which the server
/// deletes some time after the last participant has left. Put nothing else below it: other clients
/// may take any node there for a participant.
///
/// A participant's node contains its [data](Self::data), usually an id, which Curator's
/// `LeaderLatch.getParticipants` and kazoo's `Election.contenders` show as text. [`ElectionLayout`]
/// lists the libraries that can take part.
#[derive(Clone, Debug)]
pub struct LeaderLatch {
    contenders: ContenderQueue,
    on_suspend: OnSuspend,
}

impl LeaderLatch {
    /// Creates an election at `path`. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        let contenders = ContenderQueue::new(client, path, ElectionLayout::default().names())?;
        Ok(Self { contenders, on_suspend: OnSuspend::default() })
    }

    /// Sets how the nodes are named. Default: as Curator's `LeaderLatch` does.
    pub fn layout(mut self, layout: ElectionLayout) -> Self {
        self.contenders.set_names(layout.names());
        self
    }

    /// Names the participant's node `prefix` and a number, without a unique part: for elections in
    /// which other participants expect certain names, as BookKeeper's auditors expect `V_`. Every
    /// node below the election's path then counts as a participant if its name ends with a number.
    /// The conditions are those of [`Lock::node_prefix`](super::Lock::node_prefix).
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when the prefix is empty, cannot be part of a node's name, or ends with a
    /// digit or a hyphen, which could be taken for a part of the number.
    pub fn node_prefix(mut self, prefix: &str) -> Result<Self, Error> {
        self.contenders.set_prefix(prefix)?;
        Ok(self)
    }

    /// Sets the data of the participant's node, such as a host name. Default: empty.
    pub fn data(mut self, data: &[u8]) -> Self {
        self.contenders.data = data.into();
        self
    }

    /// As [`data`](Self::data), for a `&str` or `&String`.
    pub fn text(self, text: &str) -> Self {
        self.data(text.as_bytes())
    }

    /// Sets the access control list of the nodes that this client creates, the election's own
    /// included.
    /// Default: the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.contenders.acl = Some(acl.into());
        self
    }

    /// Sets when a leader without a connection counts its leadership as lost. Default:
    /// [at once](OnSuspend::GiveUpNow).
    pub fn on_suspend(mut self, on_suspend: OnSuspend) -> Self {
        self.on_suspend = on_suspend;
        self
    }

    /// Lets the next term begin one round trip sooner, with the risk that
    /// [`Lock::fast_handover`](super::Lock::fast_handover) describes.
    pub fn fast_handover(mut self) -> Self {
        self.contenders.has_fast_handover = true;
        self
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        &self.contenders.path
    }

    /// Begins to contend for leadership, in the background, until the [`Candidate`] is dropped.
    /// Each call adds another participant.
    pub fn campaign(&self) -> Candidate {
        Candidate::begin(self.clone())
    }

    /// Lists the participants, the leader first. The list is not a snapshot of one moment: it omits
    /// participants that leave during the call.
    ///
    /// # Errors
    ///
    /// Those of the server, except that an election that does not exist has no participants.
    pub async fn participants(&self) -> Result<Vec<Participant>, Error> {
        self.contenders.participants().await
    }
}
