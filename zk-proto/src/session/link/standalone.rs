//! Refuses a standalone server if the connect string lists several servers.
//!
//! Standalone servers share no data, so clients of two of them would both get the same lock. A new
//! session therefore reads the ensemble's configuration before its link becomes ready.
//!
//! An empty configuration alone proves nothing: the leader of an ensemble that has grown from one
//! server has one too. But only a standalone server also answers in epoch 0. A server whose
//! configuration is missing or unreadable passes.

use bytes::Bytes;

use super::phase::{Accepted, ConnectAttempt, Phase};
use crate::{
    code::{ErrorCode, OpCode},
    record::{GetDataRequest, ReplyHeader},
    session::{
        Session,
        error::{DisconnectReason, Violation},
        event::State,
        frames::frame,
        proof::is_from_ensemble,
    },
    wire::Decoder,
};

const CONFIG_PATH: &str = "/zookeeper/config";

/// The top byte of a session id is the id of its server. That of a standalone server is always 1
/// (`ZooKeeperServer.createSessionTrackerServerId`).
const STANDALONE_SERVER_ID: i64 = 1;

/// The progress of the read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum StandaloneCheck {
    Due,
    InFlight { xid: i32 },
    Passed,
}

pub(in crate::session) fn request(xid: i32) -> Bytes {
    frame(xid, OpCode::GetData, &GetDataRequest { path: Some(CONFIG_PATH.into()), watch: false })
}

impl<T, W: Clone> Session<T, W> {
    pub(super) fn standalone_check(&self, attempt: &ConnectAttempt, handshake: Accepted) -> StandaloneCheck {
        let is_new_session = self.state == State::Connecting && self.config.credentials.is_none();
        // A name with several addresses may be a load balancer, so only entries count.
        let has_other_entry = self.config.servers.iter().any(|server| !server.same_place(&attempt.server));
        // A Keeper that was converted from a standalone server keeps the empty configuration.
        let may_be_standalone =
            !handshake.is_keeper_like && !handshake.read_only && self.session_id().0 >> 56 == STANDALONE_SERVER_ID;
        if is_new_session && has_other_entry && may_be_standalone {
            StandaloneCheck::Due
        } else {
            StandaloneCheck::Passed
        }
    }

    pub(super) fn handle_config_reply(&mut self, header: &ReplyHeader, mut body: Decoder) -> Result<(), Violation> {
        let Phase::Auth { standalone_check, .. } = &mut self.phase else { return Ok(()) };
        if *standalone_check != (StandaloneCheck::InFlight { xid: header.xid }) {
            return Err(Violation::Unasked(header.xid));
        }
        *standalone_check = StandaloneCheck::Passed;
        let is_empty = header.err == ErrorCode::Ok && body.buffer()?.is_none_or(|config| config.is_empty());
        if is_empty && !is_from_ensemble(header.zxid) {
            // No other server knows this session. It has no nodes, so let it expire.
            self.identity = None;
            self.liveness.handle_end();
            self.drop_link(DisconnectReason::Standalone);
            return Ok(());
        }
        self.last_zxid = self.last_zxid.max(header.zxid);
        self.end_if_sasl_required(header.err);
        self.finish_auth_if_answered();
        Ok(())
    }
}
