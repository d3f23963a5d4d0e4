//! Prevents a take from deleting a newer entry of the same name.
//!
//! At an exhausted sequence counter, each new entry is called `qn-2147483647` and has version 0. A
//! slow consumer could read one item, and delete the next, which no consumer would then get.
//!
//! So the consumer reads the queue's node before the entry, and writes that node's data back in the
//! transaction that deletes the entry. That write acts as a fence: if another consumer has taken an
//! item in between, the node's version has changed, and the transaction fails.

use bytes::Bytes;

use super::{sequence::is_counter_exhausted, store::Store};
use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::{reporting::report::warn_of_high_number, requests::session::retry_in_session},
    request::{Op, SetData},
};

/// The data and version of the queue's node, from before an entry was read.
#[derive(Clone)]
pub(crate) struct Fence {
    data: Bytes,
    version: i32,
}

impl Fence {
    /// Returns the write that must accompany the delete of an entry of the queue at `queue_path`.
    pub(crate) fn op<'a>(&'a self, queue_path: &'a str) -> Op<'a> {
        Op::SetData(SetData { path: queue_path, data: (&self.data).into(), version: self.version.into() })
    }
}

impl Store {
    /// Reads the fence for the entry `name`. Returns `None` if the entry needs none, and sends no
    /// request unless the name [may repeat](super::name_format::NameFormat::may_repeat).
    pub(crate) async fn read_fence(&self, session: SessionId, name: &str) -> Result<Option<Fence>, Error> {
        if !self.name_format.may_repeat(name) {
            return Ok(None);
        }
        // This explains the error of a consumer that lacks the permission for the fence.
        warn_of_high_number(&self.client, &self.child_path(name));
        let read = || self.client.get_data(&self.path).in_session(session);
        // Boxed, because this is rare and would enlarge the future of every take.
        match Box::pin(retry_in_session(&self.client, read)).await {
            // The counter of an old server wraps around instead, so its names do not repeat.
            Ok((data, stat)) => Ok(is_counter_exhausted(&stat, 0).then_some(Fence { data, version: stat.version })),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
