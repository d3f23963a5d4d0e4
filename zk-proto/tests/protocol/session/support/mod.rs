//! The [`Pair`] harness, and the imports that the session tests share.

mod pair;

pub(crate) use std::time::Duration;

pub(crate) use bytes::Bytes;
pub(crate) use zk_proto::{
    AuthInfo, Backoff, Chroot, Config, Instant, LinkId, Machine, Preference, Server, Session, SessionId, SessionTicket,
    Stage, Wants, Zxid,
    code::{AddWatchMode, CreateMode, ErrorCode, EventType, OpCode, WatcherType},
    record::{
        AddWatchRequest, AuthPacket, Create2Response, CreateResponse, GetChildrenRequest, GetDataRequest, MultiHeader,
        MultiRequest, RemoveWatchesRequest, Stat,
    },
    request::{
        AddWatch, Create2, Exists, GetChildren, GetChildren2, GetData, Multi, Op, Request, SetData, Version, Watched,
        WhoAmI,
    },
    session::{AuthFailure, End, Event, RequestId, State, SubmitErrorKind, SubmitOptions, WatchId},
    wire::Decoder,
};

pub(crate) use crate::session_random::model::wire::{
    AUTH_XID, EVENT_XID, Handshake, PING_XID, ReceivedRequest, SET_WATCHES_XID, WatchPaths, data_body, event_frame,
    frame, record, reply, stat_body,
};
pub(crate) use pair::{
    Action, NumberedPair, Pair, bytes_of, config_with, default_config, ops, servers, with_resend, with_timeout,
    without_adaptive_window,
};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const NANOSECOND: Duration = Duration::from_nanos(1);
