//! Counters of a server's frames and requests, for four-letter words and for tests.

use std::collections::BTreeMap;

use zk_proto::code::OpCode;

/// The smallest operation code.
const FIRST_OP: i32 = -11;

/// How many operation codes, from `FIRST_OP` upwards, have their own counter.
const OPS: usize = 128;

pub(super) struct Statistics {
    pub(super) received: u64,
    pub(super) sent: u64,
    /// The size of the largest transaction that was applied.
    pub(super) largest_transaction: usize,
    /// The peak total size of any one session's encoded ephemeral paths. The transaction that
    /// closes a session lists all of these paths.
    pub(super) peak_ephemeral_bytes: usize,
    /// Request counts, indexed by the operation code minus `FIRST_OP`.
    requests: [u64; OPS],
    /// The number of requests whose code is outside of `requests`.
    unknown: u64,
}

impl Default for Statistics {
    fn default() -> Self {
        Self { received: 0, sent: 0, largest_transaction: 0, peak_ephemeral_bytes: 0, requests: [0; OPS], unknown: 0 }
    }
}

impl Statistics {
    pub(super) fn count(&mut self, op: OpCode) {
        self.received += 1;
        let index = op.code().checked_sub(FIRST_OP).and_then(|index| usize::try_from(index).ok());
        match index.and_then(|index| self.requests.get_mut(index)) {
            Some(count) => *count += 1,
            None => self.unknown += 1,
        }
    }

    /// Returns the number of requests of each operation. All codes without their own counter are
    /// reported together under the unused code `FIRST_OP - 1` (−12).
    pub(super) fn requests(&self) -> BTreeMap<OpCode, u64> {
        let ops = (FIRST_OP..).map(OpCode::from).zip(self.requests);
        ops.chain([(OpCode::from(FIRST_OP - 1), self.unknown)]).filter(|(_, count)| *count > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_operations_are_counted_separately_and_unknown_ones_together() {
        let mut statistics = Statistics::default();
        for op in OpCode::NAMED {
            statistics.count(*op);
            statistics.count(*op);
        }
        for code in [i32::MIN, i32::MAX, 1000] {
            statistics.count(OpCode::from(code));
        }

        let requests = statistics.requests();

        assert!(OpCode::NAMED.iter().all(|op| requests[op] == 2));
        assert_eq!(requests[&OpCode::Unknown(-12)], 3);
    }
}
