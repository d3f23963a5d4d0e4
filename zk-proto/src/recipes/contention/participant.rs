//! Reads the data of the contenders' nodes.

use core::fmt;

use bytes::Bytes;

use super::ContenderQueue;
use crate::{
    client::{Error, ResponseFuture},
    code::ErrorCode,
    recipes::support::cleanup::child,
    record::Stat,
};

/// A number that grows with every holder of a lock, for resources outside of ZooKeeper: they refuse
/// a token lower than one that they have seen.
///
/// It is the transaction that created the holder's node, so it keeps growing when the lock's path
/// is deleted and created again. Concurrent [readers](crate::recipes::RwLock::read) have different
/// tokens: refuse a reader only if its token is lower than that of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(pub u64);

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A contender for a lock or in an election: the holder or leader, or a waiter.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Participant {
    /// The data of its node: usually an id, or what the leader has
    /// [proclaimed](crate::recipes::Candidate::proclaim).
    pub data: Bytes,
    /// The path of its node.
    pub path: String,
    /// The fencing token with which it holds the lock or leads, or will do so.
    pub token: FencingToken,
}

impl Participant {
    pub(crate) fn new(path: String, data: Bytes, stat: &Stat) -> Self {
        Self { data, path, token: FencingToken(u64::try_from(stat.czxid.0).unwrap_or(0)) }
    }

    /// Returns the data as text. Invalid UTF-8 is replaced.
    pub fn id(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.data)
    }
}

impl ContenderQueue {
    /// Reads the nodes of all contenders, first to last. Omits those that leave during the call
    /// (CURATOR-358). A queue that does not exist has none (CURATOR-436).
    pub(crate) async fn participants(&self) -> Result<Vec<Participant>, Error> {
        self.client.limit_call(self.participants_unlimited()).await
    }

    async fn participants_unlimited(&self) -> Result<Vec<Participant>, Error> {
        let paths: Vec<String> = self.contenders().await?.iter().map(|name| child(&self.path, name)).collect();
        let reads: Vec<ResponseFuture<(Bytes, Stat)>> =
            paths.iter().map(|path| self.client.get_data(path).resend().send()).collect();
        let mut participants = Vec::with_capacity(paths.len());
        for (path, read) in paths.into_iter().zip(reads) {
            let read = match read.await {
                // The list has more contenders than the client may have requests in flight, or
                // than the server takes at once.
                Err(Error::Full | Error::Server(ErrorCode::ThrottledOp)) => {
                    self.client.get_data(&path).resend().retry_throttled().await
                }
                read => read,
            };
            match read {
                Ok((data, stat)) => participants.push(Participant::new(path, data, &stat)),
                Err(Error::Server(ErrorCode::NoNode)) => {}
                Err(error) => return Err(error),
            }
        }
        // Numbers do not always tell the order, but creation does.
        participants.sort_by_key(|participant| participant.token);
        Ok(participants)
    }
}
