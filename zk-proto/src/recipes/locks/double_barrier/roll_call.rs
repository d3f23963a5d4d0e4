//! The roll call, which keeps dead members from opening the barrier.
//!
//! The node of a crashed process stays until its session expires. So a member that finds enough
//! nodes starts a roll call: it writes its name to the barrier's node. Each waiting member
//! answers by writing to its own node. The caller opens the barrier when enough members have
//! answered.
//!
//! Only members that arrived before the call count, so all of them were alive at that moment. A
//! later arrival, which may be one of them after a restart, calls the roll again. Another member
//! also does so if the caller's node is deleted.
//!
//! A roll call deletes no node. Curator and kazoo open the barrier without checking its version. If
//! a node that they have counted were missing for a moment, they would leave without its member.

use super::{DoubleBarrier, members, snapshot::Snapshot};
use crate::{
    Zxid,
    client::Error,
    recipes::{
        nodes::{cleanup::child, own_node::OwnNode},
        tasks::futures::join_all,
    },
    record::Stat,
};

/// Ends the name of a member that answers roll calls. Those of Curator, kazoo and version 0.2 do
/// not answer, so their nodes always count.
pub(super) const ANSWERS_SUFFIX: &str = "-answers";

/// The maximum number of reads that a count has in flight.
const READ_BATCH: usize = 256;

/// The members that count towards the opening.
pub(super) struct Attendance {
    /// The paths of the members that have answered, or need not.
    pub(super) present: Vec<String>,
    /// The members that have yet to answer, each with its path.
    pub(super) silent: Vec<(String, Stat)>,
}

impl Attendance {
    /// Counts the members that need no roll call: `own`, and those that never answer.
    pub(super) fn without_roll_call(barrier: &DoubleBarrier, snapshot: &Snapshot, own: &OwnNode) -> Self {
        let present = members(snapshot.names.iter()).filter(|name| !must_answer(name, own));
        Self { present: present.map(|name| child(&barrier.path, name)).collect(), silent: Vec::new() }
    }

    /// Reads the answers to the roll call of `own`, which must be the barrier's last write.
    pub(super) async fn read(barrier: &DoubleBarrier, snapshot: &Snapshot, own: &OwnNode) -> Result<Self, Error> {
        let mut attendance = Self::without_roll_call(barrier, snapshot, own);
        let called = snapshot.last_write;
        let names = members(snapshot.names.iter()).filter(|name| must_answer(name, own));
        let paths: Vec<_> = names.map(|name| child(&barrier.path, name)).collect();
        for batch in paths.chunks(READ_BATCH) {
            let reads = batch.iter().map(|path| barrier.client.exists(path).in_session(own.session()).enqueue());
            for (path, found) in batch.iter().zip(join_all(reads).await) {
                let Some(stat) = found?.filter(|stat| stat.czxid < called) else { continue };
                if stat.mzxid > called {
                    attendance.present.push(path.clone());
                } else {
                    attendance.silent.push((path.clone(), stat));
                }
            }
        }
        Ok(attendance)
    }

    /// Returns as few silent members as possible, such that `required` members cannot be present
    /// unless one of them answers.
    pub(super) fn into_awaited(mut self, required: usize) -> Vec<(String, Stat)> {
        let spare = (self.present.len() + self.silent.len()).saturating_sub(required);
        self.silent.truncate(spare + 1);
        self.silent
    }
}

fn must_answer(name: &str, own: &OwnNode) -> bool {
    name.ends_with(ANSWERS_SUFFIX) && name != own.name()
}

impl DoubleBarrier {
    /// Calls the roll, unless the barrier's node has changed since it had `version`.
    pub(super) async fn call_roll(&self, own: &OwnNode, version: i32) -> Result<(), Error> {
        let multi = self.client.multi().set_data(&self.path, own.name().as_bytes(), version);
        multi.check(own.path(), None).in_session(own.session()).await.map(|_| ())
    }

    /// Answers a roll call, and returns the zxid of the answer.
    ///
    /// This raises the node's version, like the mark of a latecomer. The two cannot be confused: the
    /// member has found the barrier closed, so it is inside any round that opens afterwards.
    pub(super) async fn answer_roll_call(&self, own: &OwnNode) -> Result<Zxid, Error> {
        Ok(self.client.set_data(own.path(), &*self.data).in_session(own.session()).await?.mzxid)
    }
}
