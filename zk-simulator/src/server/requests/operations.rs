//! The operations that each release supports.

use zk_proto::code::OpCode;

use crate::server::options::{Options, Version};

impl Options {
    /// Returns whether the server knows an operation.
    pub(super) fn supports(&self, op: OpCode) -> bool {
        let version = self.version;
        match op {
            OpCode::SetWatches => version > Version::Keeper,
            OpCode::Create2
            | OpCode::CreateContainer
            | OpCode::CreateTtl
            | OpCode::Reconfig
            | OpCode::CheckWatches
            | OpCode::RemoveWatches => version >= Version::V3_5,
            OpCode::GetEphemerals | OpCode::GetAllChildrenNumber | OpCode::WhoAmI if version.is_keeper() => false,
            OpCode::MultiRead | OpCode::GetEphemerals | OpCode::GetAllChildrenNumber | OpCode::WhoAmI => {
                version >= Version::V3_8
            }
            OpCode::Check => version < Version::V3_9 || version.is_keeper(),
            OpCode::AddWatch | OpCode::SetWatches2 => self.persistent_watches && version >= Version::V3_8,
            // An internal operation, which real servers carry out for any client, or refuse as a
            // bad argument.
            OpCode::DeleteContainer => false,
            OpCode::Notification | OpCode::Error | OpCode::Auth | OpCode::Sasl | OpCode::Unknown(_) => false,
            _ => true,
        }
    }
}

/// Returns whether the operation needs the leader. That includes `sync`.
pub(crate) fn is_write(op: OpCode) -> bool {
    matches!(
        op,
        OpCode::Create
            | OpCode::Create2
            | OpCode::CreateContainer
            | OpCode::CreateTtl
            | OpCode::Delete
            | OpCode::SetData
            | OpCode::SetAcl
            | OpCode::Check
            | OpCode::Multi
            | OpCode::Reconfig
            | OpCode::Sync
            | OpCode::CreateSession
    )
}

#[cfg(test)]
mod tests {
    use zk_proto::{
        code::{CreateMode, ErrorCode},
        record::{AuthPacket, CheckVersionRequest, MultiEntry, MultiHeader, MultiOp, MultiRequest},
        wire::Secret,
    };

    use super::*;
    use crate::server::testing::{Bench, NOTHING, create, text};

    #[test]
    fn each_release_supports_its_own_operations_and_those_of_earlier_ones() {
        let later: [(Version, &[OpCode]); 4] = [
            (Version::V3_4, &[OpCode::SetWatches, OpCode::Sasl]),
            (
                Version::V3_5,
                &[
                    OpCode::Create2,
                    OpCode::CreateContainer,
                    OpCode::CreateTtl,
                    OpCode::Reconfig,
                    OpCode::CheckWatches,
                    OpCode::RemoveWatches,
                ],
            ),
            (
                Version::V3_8,
                &[
                    OpCode::MultiRead,
                    OpCode::GetEphemerals,
                    OpCode::GetAllChildrenNumber,
                    OpCode::SetWatches2,
                    OpCode::AddWatch,
                    OpCode::WhoAmI,
                ],
            ),
            (Version::V3_9, &[]),
        ];
        for version in [Version::Keeper, Version::V3_4, Version::V3_5, Version::V3_8, Version::V3_9] {
            for (since, ops) in later {
                for op in ops {
                    let mut bench = Bench::with(|options| options.version = version);
                    let connection = bench.connect();
                    let answers = bench.exchange(connection, *op, &NOTHING);
                    let says_unknown = answers.iter().any(|reply| reply.header.err == ErrorCode::Unimplemented);
                    assert_eq!(says_unknown, version > Version::Keeper && version < since, "{op} on {version:?}");
                    if version < since {
                        assert!(bench.wants_close(connection), "{op} on {version:?}");
                        assert_eq!(answers.is_empty(), version == Version::Keeper);
                    }
                }
            }
        }
    }

    #[test]
    fn persistent_watches_are_unknown_to_a_server_that_is_told_so() {
        let mut bench = Bench::with(|options| options.persistent_watches = false);
        for op in [OpCode::AddWatch, OpCode::SetWatches2] {
            let connection = bench.connect();

            let reply = bench.ask(connection, op);

            assert_eq!(reply.header.err, ErrorCode::Unimplemented, "{op}");
            assert!(bench.wants_close(connection));
        }
    }

    #[test]
    fn a_check_on_its_own_is_unknown_to_3_9_and_unanswered_by_3_8_when_it_holds() {
        let check = CheckVersionRequest { path: text("/"), version: 0 };
        let mut new = Bench::new();
        let connection = new.connect();
        assert_eq!(new.call(connection, OpCode::Check, &check).header.err, ErrorCode::Unimplemented);

        let mut old = Bench::with(|options| options.version = Version::V3_8);
        let connection = old.connect();
        assert_eq!(old.exchange(connection, OpCode::Check, &check), []);
        let failing = CheckVersionRequest { version: 7, ..check };
        assert_eq!(old.call(connection, OpCode::Check, &failing).header.err, ErrorCode::BadVersion);
    }

    #[test]
    fn keeper_disconnects_on_invalid_requests_and_answers_a_check_but_no_close() {
        let keeper = |options: &mut Options| options.version = Version::Keeper;
        let check = CheckVersionRequest { path: text("/"), version: -1 };
        let mut bench = Bench::with(keeper);
        let connection = bench.connect();
        assert_eq!(bench.call(connection, OpCode::Check, &check).header.err, ErrorCode::Ok);
        assert_eq!(bench.exchange(connection, OpCode::GetData, &NOTHING), []);
        assert!(bench.wants_close(connection));

        let connection = bench.connect();
        let refused = AuthPacket { auth_type: 0, scheme: text("ip"), auth: Secret::from("x") };
        assert_eq!(bench.call(connection, OpCode::Auth, &refused).header.err, ErrorCode::AuthFailed);
        assert!(!bench.wants_close(connection));
        assert_eq!(bench.exchange(connection, OpCode::CloseSession, &NOTHING), []);
        assert!(bench.wants_close(connection));
        assert_eq!(bench.server.sessions().len(), 1, "the other one runs out");
    }

    #[test]
    fn a_multi_with_an_unknown_operation_is_refused() {
        for (version, op, err) in [
            (Version::V3_4, OpCode::Create, ErrorCode::Ok),
            (Version::V3_4, OpCode::Create2, ErrorCode::MarshallingError),
            (Version::V3_5, OpCode::Create2, ErrorCode::Ok),
        ] {
            let mut bench = Bench::with(|options| options.version = version);
            let connection = bench.connect();
            let header = MultiHeader { op, done: false, ..MultiHeader::END };
            let body = MultiOp::Create(create("/a", CreateMode::Persistent));
            let request = MultiRequest { entries: vec![MultiEntry { header, body }], end: MultiHeader::END };
            assert_eq!(bench.call(connection, OpCode::Multi, &request).header.err, err, "{op} on {version:?}");
        }
    }
}
