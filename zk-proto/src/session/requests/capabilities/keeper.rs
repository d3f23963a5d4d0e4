//! Avoids the requests that ClickHouse Keeper cannot handle.
//!
//! ClickHouse Keeper does not answer an unknown operation: it closes the connection, and because it
//! never resumes a session, that ends the session. But its connect response identifies it, and it
//! publishes its features in a node.

use alloc::vec;

use super::OpSet;
use crate::{
    code::{ErrorCode, OpCode},
    request::{GetData, MultiRead, ReadOp, Request},
    session::{
        Session,
        link::phase::{Phase, SendState},
    },
    wire::{Decoder, Encoder},
};

/// The node in which ClickHouse Keeper publishes its features.
pub(in crate::session) const FEATURE_FLAGS: &str = "/keeper/feature_flags";

/// The number of each feature flag, and the operations that it stands for.
const KEEPER_FLAGS: [(usize, &[OpCode]); 5] = [
    (1, &[OpCode::MultiRead]),
    (7, &[OpCode::AddWatch, OpCode::SetWatches2, OpCode::RemoveWatches, OpCode::CheckWatches]),
    (8, &[OpCode::Create2]),
    (12, &[OpCode::CreateTtl]),
    (13, &[OpCode::CreateContainer]),
];

impl<T, W: Clone> Session<T, W> {
    /// Handles the reply to the read of [`FEATURE_FLAGS`], which other requests have waited for.
    pub(in crate::session::requests) fn handle_feature_reply(&mut self, error: ErrorCode, mut input: Decoder) {
        let flags = if error == ErrorCode::Ok { input.buffer().ok().flatten() } else { None };
        let Phase::Ready(ready) = &mut self.phase else { return };
        ready.unsupported = unsupported_ops(&flags.unwrap_or_default());
        ready.send_state = SendState::Running;
        self.drop_unsupported_watches();
    }
}

/// Returns the optional operations whose flag is not set. Flag 0 is the first byte's highest bit.
fn unsupported_ops(flags: &[u8]) -> OpSet {
    let is_set = |flag: usize| flags.get(flag / 8).is_some_and(|byte| byte & (0x80 >> (flag % 8)) != 0);
    let supported = KEEPER_FLAGS.into_iter().filter(|(flag, _)| is_set(*flag)).flat_map(|(_, ops)| ops);
    // Begin with all optional operations, and recursive watches. No flag enables the latter,
    // because Keeper reports their events at the wrong path.
    supported.fold(OpSet::ALL_WITH_RECURSIVE, |rest, op| rest.without(OpSet::of(*op)))
}

/// Returns the operation that replaces an empty multi or `multiRead`. The multi becomes a `sync`.
/// The `multiRead` keeps its opcode, and gets one dummy read.
///
/// An empty multi crashes Keeper, and does so again at each restart. An empty `multiRead` crashes
/// it if its setting `quorum_reads` is on.
pub(in crate::session::requests) fn substitute_op(op: OpCode) -> OpCode {
    // A `multiRead` cannot become a `sync`, which a read-only server refuses.
    if op == OpCode::Multi { OpCode::Sync } else { op }
}

/// Encodes the replacement. `op` is the result of [`substitute_op`].
pub(in crate::session::requests) fn encode_substitute(op: OpCode, out: &mut Encoder<'_>) {
    match op {
        OpCode::Sync => out.path("/"),
        // The dummy read is cheap, because this node is small on Keeper and missing on ZooKeeper.
        _ => MultiRead { ops: vec![ReadOp::GetData(GetData::new(FEATURE_FLAGS))] }.encode(out),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_flag_is_the_highest_bit_of_the_first_byte() {
        assert_eq!(unsupported_ops(&[]), OpSet::ALL_WITH_RECURSIVE);
        // Every flag is set except those in `KEEPER_FLAGS`.
        assert_eq!(unsupported_ops(&[0b1011_1110, 0b0111_0011]), OpSet::ALL_WITH_RECURSIVE);

        let supports = |flags: &[u8], op: OpCode| !unsupported_ops(flags).contains(op);
        let flag_1 = [0b0100_0000];
        assert!(supports(&flag_1, OpCode::MultiRead) && !supports(&flag_1, OpCode::AddWatch));
        let flag_7 = [0b0000_0001];
        assert!(supports(&flag_7, OpCode::AddWatch) && supports(&flag_7, OpCode::RemoveWatches));
        let flag_8 = [0, 0b1000_0000];
        assert!(supports(&flag_8, OpCode::Create2) && !supports(&flag_8, OpCode::CreateTtl));
        let flags_12_13 = [0, 0b0000_1100];
        assert!(supports(&flags_12_13, OpCode::CreateTtl) && supports(&flags_12_13, OpCode::CreateContainer));
    }
}
