//! ClickHouse Keeper over its `max_memory_usage_soft_limit`.

use bytes::{Bytes, BytesMut};
use zk_proto::{
    code::{ErrorCode, OpCode},
    record::{MultiOp, MultiRequest, RequestHeader},
    wire::{Decoder, Encoder, Jute},
};

use super::NO_ZXID;
use crate::server::{Server, connections::ConnectionSlot};

/// Keeper's `ZOUTOFMEMORY`.
const OUT_OF_MEMORY: ErrorCode = ErrorCode::Unknown(-10);

impl Server {
    /// Sets whether the server is over its memory limit. Affects only the versions that imitate
    /// ClickHouse Keeper, because ZooKeeper has no such limit.
    ///
    /// The server then refuses writes that add data with `ErrorCode::Unknown(-10)`: creates,
    /// `setData`, and multis in which those are larger than the deletes. A refusal overtakes the
    /// replies to requests that have arrived together with it, and does not keep the session alive.
    pub fn set_over_memory_limit(&mut self, is_over: bool) {
        self.faults.is_over_memory_limit = is_over && self.options.version.is_keeper();
    }

    /// Returns the header of the request in `frame` if the memory limit forbids that request.
    pub(super) fn request_over_memory_limit(&self, frame: &Bytes) -> Option<RequestHeader> {
        if !self.faults.is_over_memory_limit {
            return None;
        }
        let mut request = Decoder::new(frame.clone());
        let header: RequestHeader = request.get().ok()?;
        let adds_data = match header.op {
            OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl | OpCode::SetData => true,
            OpCode::Multi => adds_data(&request.get().ok()?),
            _ => false,
        };
        (adds_data && self.options.supports(header.op)).then_some(header)
    }

    /// Inserts the refusal at `position` of the unsent output, and returns the position behind it.
    pub(super) fn refuse_for_memory(&mut self, slot: ConnectionSlot, request: RequestHeader, position: usize) -> usize {
        self.statistics.count(request.op);
        let Some(connection) = self.connections.get_mut(slot) else { return position };
        connection.stats.received += 1;
        let overtaken_bytes = connection.out.len().saturating_sub(position);
        self.refuse(slot, request.xid, request.op, NO_ZXID, OUT_OF_MEMORY);
        // The output is empty if the refusal has exceeded its limit.
        let connection = self.connections.get_mut(slot).filter(|connection| connection.out.len() > position);
        let Some(connection) = connection else { return position };
        connection.out[position..].rotate_left(overtaken_bytes);
        connection.out.len() - overtaken_bytes
    }
}

/// Keeper decides before it looks at any node, so it compares the sizes of the operations.
fn adds_data(multi: &MultiRequest) -> bool {
    let mut added = 0;
    let mut removed = 0;
    for entry in &multi.entries {
        match &entry.body {
            MultiOp::Create(create) => added += encoded_len(create),
            MultiOp::CreateTtl(create) => added += encoded_len(create),
            MultiOp::SetData(set) => added += encoded_len(set),
            MultiOp::Delete(delete) => removed += encoded_len(delete),
            _ => {}
        }
    }
    added > removed
}

fn encoded_len(record: &impl Jute) -> usize {
    let mut bytes = BytesMut::new();
    Encoder::new(&mut bytes).put(record);
    bytes.len()
}

#[cfg(test)]
mod tests {
    use zk_proto::{Instant, record::ReplyHeader, wire::split_frame};

    use super::*;
    use crate::server::{
        Version,
        testing::{Harness, frame},
    };

    #[test]
    fn refusals_overtake_other_replies_but_not_each_other() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        harness.server.options.version = Version::Keeper26;
        harness.server.set_over_memory_limit(true);
        let mut input = BytesMut::new();
        for (xid, op) in [(-2, OpCode::Ping), (1, OpCode::Create), (2, OpCode::SetData)] {
            input.extend_from_slice(&frame(|out| out.put(&RequestHeader { xid, op })));
        }

        harness.server.handle_input(connection, &mut input, Instant::ORIGIN);

        let mut output = BytesMut::from(&harness.server.poll_transmit(connection).unwrap()[..]);
        for expected in [(1, OUT_OF_MEMORY), (2, OUT_OF_MEMORY), (-2, ErrorCode::Ok)] {
            let reply: ReplyHeader = Decoder::new(split_frame(&mut output, 100).unwrap().unwrap()).get().unwrap();
            assert_eq!((reply.xid, reply.err), expected);
        }
    }
}
