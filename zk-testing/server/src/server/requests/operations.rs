//! The operations that each release supports, and those that need the leader.

use zk_proto::code::OpCode;

use crate::server::options::{Options, Version};

impl Options {
    /// 3.6 and 3.7 are not imitated, so the operations that they introduced appear with 3.8.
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
            OpCode::GetEphemerals | OpCode::GetAllChildrenNumber | OpCode::WhoAmI => {
                version >= Version::V3_8 && !version.is_keeper()
            }
            OpCode::MultiRead => version >= Version::V3_8,
            // This is about a `check` on its own. Every release supports it inside a multi.
            OpCode::Check => version < Version::V3_9 || version.is_keeper(),
            OpCode::AddWatch | OpCode::SetWatches2 => self.persistent_watches && version >= Version::V3_8,
            // Meant for the server's own use. If a client sends it, real servers apply it or reply
            // `BadArguments`, which this server does not imitate.
            OpCode::DeleteContainer => false,
            // A server that supports auth or SASL handles those packets before it calls this
            // function, so only unsupported ones get here. The other codes are not requests.
            OpCode::Notification | OpCode::Error | OpCode::Auth | OpCode::Sasl | OpCode::Unknown(_) => false,
            _ => true,
        }
    }
}

/// Returns whether an operation needs the leader: a follower forwards it, and a read-only server
/// refuses it. `CloseSession` is left out, because a read-only server accepts it.
pub(crate) fn is_write_or_sync(op: OpCode) -> bool {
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
        record::{AuthPacket, CheckVersionRequest, GetSaslRequest, MultiEntry, MultiHeader, MultiOp, MultiRequest},
        wire::Secret,
    };

    use super::*;
    use crate::server::{
        ConnectionId,
        testing::{Frame, Harness, NO_BODY, create, text},
    };

    #[test]
    fn each_release_supports_its_own_operations_and_those_of_earlier_ones() {
        let introduced: [(Version, &[OpCode]); 4] = [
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
        // `Keeper26` does not follow this rule: it sorts last, but lacks some operations of 3.8.
        for version in [Version::Keeper, Version::V3_4, Version::V3_5, Version::V3_8, Version::V3_9] {
            for (since, ops) in introduced {
                for &op in ops {
                    if version >= since {
                        assert_supported(version, op);
                    } else {
                        assert_unsupported(version, op);
                    }
                }
            }
        }
    }

    /// Only SASL gets a body, because every server disconnects if the token is missing.
    fn send(harness: &mut Harness, connection: ConnectionId, op: OpCode) -> Vec<Frame> {
        match op {
            OpCode::Sasl => harness.exchange(connection, op, &GetSaslRequest { token: Secret::from("") }),
            _ => harness.exchange(connection, op, &NO_BODY),
        }
    }

    /// The server must answer, and stay connected. It may find the request malformed.
    fn assert_supported(version: Version, op: OpCode) {
        let mut harness = Harness::with(|options| options.version = version);
        let connection = harness.connect();
        let replies = send(&mut harness, connection, op);
        let [reply] = &replies[..] else { panic!("{op} on {version:?} got {replies:?}") };
        assert_ne!(reply.header.err, ErrorCode::Unimplemented, "{op} on {version:?}");
        assert!(!harness.wants_close(connection), "{op} on {version:?}");
    }

    /// ZooKeeper replies `Unimplemented` and disconnects. Keeper disconnects without a reply.
    fn assert_unsupported(version: Version, op: OpCode) {
        let mut harness = Harness::with(|options| options.version = version);
        let connection = harness.connect();
        let replies = send(&mut harness, connection, op);
        if version == Version::Keeper {
            assert!(replies.is_empty(), "{op} on {version:?}");
        } else {
            assert!(replies.iter().any(|reply| reply.header.err == ErrorCode::Unimplemented), "{op} on {version:?}");
        }
        assert!(harness.wants_close(connection), "{op} on {version:?}");
    }

    #[test]
    fn persistent_watches_are_unimplemented_when_disabled() {
        let mut harness = Harness::with(|options| options.persistent_watches = false);
        for op in [OpCode::AddWatch, OpCode::SetWatches2] {
            let connection = harness.connect();

            let reply = harness.call_without_body(connection, op);

            assert_eq!(reply.header.err, ErrorCode::Unimplemented, "{op}");
            assert!(harness.wants_close(connection));
        }
    }

    #[test]
    fn a_standalone_check_is_unimplemented_in_3_9_and_succeeds_silently_in_3_8() {
        let check = CheckVersionRequest { path: text("/"), version: 0 };
        // The default version is 3.9.
        let mut new = Harness::new();
        let connection = new.connect();
        assert_eq!(new.call(connection, OpCode::Check, &check).header.err, ErrorCode::Unimplemented);

        let mut old = Harness::with(|options| options.version = Version::V3_8);
        let connection = old.connect();
        assert_eq!(old.exchange(connection, OpCode::Check, &check), []);
        let failing = CheckVersionRequest { version: 7, ..check };
        assert_eq!(old.call(connection, OpCode::Check, &failing).header.err, ErrorCode::BadVersion);
    }

    #[test]
    fn keeper_answers_a_check_but_disconnects_silently_on_an_invalid_request_or_a_close() {
        let keeper = |options: &mut Options| options.version = Version::Keeper;
        let check = CheckVersionRequest { path: text("/"), version: -1 };
        let mut harness = Harness::with(keeper);
        let connection = harness.connect();
        assert_eq!(harness.call(connection, OpCode::Check, &check).header.err, ErrorCode::Ok);
        // A `getData` without a body is invalid: no reply, and a disconnect.
        assert_eq!(harness.exchange(connection, OpCode::GetData, &NO_BODY), []);
        assert!(harness.wants_close(connection));

        let connection = harness.connect();
        // Keeper refuses every scheme but `digest`, and leaves the connection open. `closeSession`
        // closes it without a reply.
        let refused = AuthPacket { auth_type: 0, scheme: text("ip"), auth: Secret::from("x") };
        assert_eq!(harness.call(connection, OpCode::Auth, &refused).header.err, ErrorCode::AuthFailed);
        assert!(!harness.wants_close(connection));
        assert_eq!(harness.exchange(connection, OpCode::CloseSession, &NO_BODY), []);
        assert!(harness.wants_close(connection));
        assert_eq!(harness.server.sessions().len(), 1, "the first session is left to expire");
    }

    #[test]
    fn a_multi_with_an_unknown_operation_is_refused() {
        struct Case {
            version: Version,
            op: OpCode,
            err: ErrorCode,
        }
        let cases = [
            Case { version: Version::V3_4, op: OpCode::Create, err: ErrorCode::Ok },
            // 3.4 supports the multi itself, but cannot decode a `Create2` inside it.
            Case { version: Version::V3_4, op: OpCode::Create2, err: ErrorCode::MarshallingError },
            Case { version: Version::V3_5, op: OpCode::Create2, err: ErrorCode::Ok },
        ];
        for Case { version, op, err } in cases {
            let mut harness = Harness::with(|options| options.version = version);
            let connection = harness.connect();
            let header = MultiHeader { op, done: false, ..MultiHeader::END };
            let body = MultiOp::Create(create("/a", CreateMode::Persistent));
            let request = MultiRequest { entries: vec![MultiEntry { header, body }], end: MultiHeader::END };
            assert_eq!(harness.call(connection, OpCode::Multi, &request).header.err, err, "{op} on {version:?}");
        }
    }
}
