//! Imports that the tests share.

pub(crate) use std::{
    pin::{Pin, pin},
    sync::{Arc, mpsc},
    task::{Context, Waker},
    thread,
    time::{Duration, Instant},
};

pub(crate) use zk_blocking::{AddWatchMode, Client, End, Error, ErrorKind, Sent, State, Wait, WatchedEventKind};
pub(crate) use zk_testing::TestServer;
