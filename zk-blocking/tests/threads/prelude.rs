//! Imports that the tests share.

pub(crate) use std::{
    pin::{Pin, pin},
    sync::{Arc, mpsc},
    task::{Context, Waker},
    thread,
    time::{Duration, Instant},
};

pub(crate) use zk_blocking::{
    AddWatchMode, Client, Elapsed, End, Error, Sent, State, Wait, WaitForEvents, WatchedEventKind,
};
pub(crate) use zk_testing::TestServer;
