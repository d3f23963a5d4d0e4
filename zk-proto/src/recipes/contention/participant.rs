//! Fencing tokens, and the public description of a contender with its node's data.

use core::fmt;

use bytes::Bytes;

use super::ContenderQueue;
use crate::{
    client::{Error, ResponseFuture},
    code::ErrorCode,
    recipes::support::cleanup::child,
    record::Stat,
};

/// A number that increases with each new holder of a lock, to protect resources outside ZooKeeper.
///
/// Send the token with each request to such a resource. The resource remembers the highest token
/// that it has seen, and rejects requests with a lower one. That stops a former holder that has not
/// yet noticed its loss.
///
/// The token is the zxid of the transaction that created the holder's node. So tokens keep
/// increasing even if the lock's path is deleted and created again.
///
/// Concurrent [readers](crate::recipes::RwLock::read) have different tokens. Reject a read only if
/// the resource has seen a write with a higher token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(pub u64);

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A contender for a lock or in an election: the holder, the leader, or a waiter.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Participant {
    /// The data of the participant's node: usually an id, or what the leader has set with
    /// [`proclaim`](crate::recipes::Candidate::proclaim).
    pub data: Bytes,
    /// The path of the participant's node.
    pub path: String,
    /// The fencing token that the participant has, or will have, as holder or leader.
    pub token: FencingToken,
}

impl Participant {
    pub(crate) fn new(path: String, data: Bytes, stat: &Stat) -> Self {
        Self { data, path, token: FencingToken(u64::try_from(stat.czxid.0).unwrap_or(0)) }
    }

    /// Returns the data as text. Invalid UTF-8 is replaced with U+FFFD.
    pub fn id(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.data)
    }
}

impl ContenderQueue {
    /// Reads the nodes of all contenders, in queue order. Omits contenders that leave during the
    /// call (CURATOR-358). Returns an empty list if the queue's path is missing (CURATOR-436).
    pub(crate) async fn participants(&self) -> Result<Vec<Participant>, Error> {
        self.client.with_request_timeout(self.participants_without_timeout()).await
    }

    async fn participants_without_timeout(&self) -> Result<Vec<Participant>, Error> {
        let paths: Vec<String> = self.contenders().await?.iter().map(|name| child(&self.path, name)).collect();
        let reads: Vec<ResponseFuture<(Bytes, Stat)>> =
            paths.iter().map(|path| self.client.get_data(path).resend().send()).collect();
        let mut participants = Vec::with_capacity(paths.len());
        for (path, read) in paths.into_iter().zip(reads) {
            let read = match read.await {
                // The client's send queue was full, or the server is overloaded. Unlike `send`,
                // awaiting the call waits for room in the queue.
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
        // Sort by `czxid`, because sequence numbers repeat once the server's counter is exhausted.
        participants.sort_by_key(|participant| participant.token);
        Ok(participants)
    }
}
