//! Imports that the tests share.

pub(crate) use std::{
    assert_matches,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    rc::Rc,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
    time::{Duration, SystemTime},
};

pub(crate) use bytes::Bytes;
pub(crate) use smol::future::{poll_once, zip};
pub(crate) use zk_proto::{
    AuthInfo, Config, Machine, SessionId, Wants,
    acl::Perms,
    client::{Builder, Client, Error, ErrorKind, OnExpiry, ResponseFuture},
    code::{AddWatchMode, ErrorCode, EventType, OpCode},
    recipes::*,
    record::{Acl, Create2Response, ErrorResponse, ExistsResponse, Stat},
    request::Op,
    session::{End, Sent, State},
};
pub(crate) use zk_testing::server::Version;

pub(crate) use super::{
    scripted::{
        EmptyRecord, ManualRuntime, ManualTask, SECOND, SESSION, ScriptedServer, TIMEOUT, config, data_reply,
        expect_ready,
    },
    test_env::{Fault, Lost, TestEnv, run, run_unconnected, run_with, run_with_short_session, timed, with_open_nodes},
};
