//! Records that servers send.
//!
//! In a multi, the `type` in a result's header is an operation code.

use alloc::vec::Vec;

use bytes::Bytes;

use super::stat::{AclList, ClientInfo, Stat};
use crate::{
    code::{ErrorCode, EventType, KeeperState},
    ids::{SessionId, Zxid},
    wire::{Secret, Text},
};

records! {
    /// The server's handshake reply. With a 16-byte password it has 36 bytes, or 37 with
    /// `read_only`.
    pub struct ConnectResponse = "ConnectResponse" {
        /// The protocol version, which is 0.
        protocol_version = "protocolVersion": i32,
        /// The negotiated session timeout in milliseconds; zero or less if the session is
        /// refused.
        timeout_ms = "timeOut": i32,
        /// The session id; zero if the session is refused.
        session_id = "sessionId": SessionId,
        /// Its password.
        passwd = "passwd": Secret,
        /// Whether the server is read-only. Present when the request had it, and the server is not
        /// older than 3.4.
        read_only = "readOnly": Option<bool>,
    }

    /// Precedes every reply and every watch event, except for the first message.
    ///
    /// If `err` is not 0, ignore what follows: some errors are followed by half a record.
    pub struct ReplyHeader = "ReplyHeader" {
        /// The xid of the request, or −1 for a watch event, −2 for a ping, −4 for auth.
        xid = "xid": i32,
        /// The transaction id of a write, successful or not. Otherwise the last one that the server
        /// has seen.
        zxid = "zxid": Zxid,
        /// The outcome.
        err = "err": ErrorCode,
    }

    /// A watch has fired.
    pub struct WatcherEvent = "WatcherEvent" {
        /// What happened.
        event_type = "type": EventType,
        /// Servers always send `SyncConnected`.
        state = "state": KeeperState,
        /// The path of the node, as the server names it.
        path = "path": Option<Text>,
    }

    /// The reply to create, and a result of type 1 in a multi.
    pub struct CreateResponse = "CreateResponse" {
        /// The path of the new node, with the number of a sequential one.
        path = "path": Option<Text>,
    }

    /// The reply to create2, createContainer and createTTL, and a result of type 15 in a multi.
    pub struct Create2Response = "Create2Response" {
        /// The path of the new node, with the number of a sequential one.
        path = "path": Option<Text>,
        /// The new node.
        stat = "stat": Stat,
    }

    /// The reply to exists.
    pub struct ExistsResponse = "ExistsResponse" {
        /// The node's metadata.
        stat = "stat": Stat,
    }

    /// The reply to getData and reconfig, and a result of type 4 in a multiRead.
    pub struct GetDataResponse = "GetDataResponse" {
        /// The data. The server keeps null and empty data distinct.
        data = "data": Option<Bytes>,
        /// The node's metadata.
        stat = "stat": Stat,
    }

    /// The reply to setData, and a result of type 5 in a multi.
    pub struct SetDataResponse = "SetDataResponse" {
        /// The node after the change.
        stat = "stat": Stat,
    }

    /// The reply to getACL.
    pub struct GetAclResponse = "GetACLResponse" {
        /// The ACL. Without ADMIN permission, digests are sent as `user:x`.
        acl = "acl": AclList,
        /// The node's metadata.
        stat = "stat": Stat,
    }

    /// The reply to setACL.
    pub struct SetAclResponse = "SetACLResponse" {
        /// The node after the change.
        stat = "stat": Stat,
    }

    /// The reply to getChildren, and a result of type 8 in a multiRead.
    pub struct GetChildrenResponse = "GetChildrenResponse" {
        /// Names without path, in no order.
        children = "children": Option<Vec<Option<Text>>>,
    }

    /// The reply to getChildren2.
    pub struct GetChildren2Response = "GetChildren2Response" {
        /// Names without path, in no order.
        children = "children": Option<Vec<Option<Text>>>,
        /// The node's metadata.
        stat = "stat": Stat,
    }

    /// The reply to sync.
    pub struct SyncResponse = "SyncResponse" {
        /// The request's path.
        path = "path": Option<Text>,
    }

    /// The reply to addWatch, and a result of type −1 in a multi.
    pub struct ErrorResponse = "ErrorResponse" {
        /// The error, or `Ok` after a successful addWatch.
        err = "err": ErrorCode,
    }

    /// The reply to getEphemerals.
    pub struct GetEphemeralsResponse = "GetEphemeralsResponse" {
        /// Paths of this session's ephemeral nodes.
        ephemerals = "ephemerals": Option<Vec<Option<Text>>>,
    }

    /// The reply to getAllChildrenNumber.
    pub struct GetAllChildrenNumberResponse = "GetAllChildrenNumberResponse" {
        /// The number of descendants, the node itself not counted.
        total_number = "totalNumber": i32,
    }

    /// The reply to whoAmI.
    pub struct WhoAmIResponse = "WhoAmIResponse" {
        /// The credentials of the connection.
        client_info = "clientInfo": Option<Vec<ClientInfo>>,
    }

    /// The reply to sasl: the server's next token in the exchange.
    pub struct SetSaslResponse = "SetSASLResponse" {
        /// The mechanism's token; null at the end, or where the server does not do SASL.
        token = "token": Secret,
    }
}
