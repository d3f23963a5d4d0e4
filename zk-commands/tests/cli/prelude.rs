//! Imports that the tests share.

#[cfg(unix)]
pub(crate) use std::os::unix::process::ExitStatusExt;
pub(crate) use std::{
    collections::BTreeMap,
    fs,
    io::{Read, Write},
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
    thread,
    time::Duration,
};

pub(crate) use serde_json::{Value, json};
pub(crate) use zk_blocking::{Acl, Client, ErrorKind, Wait};
pub(crate) use zk_proto::code::OpCode;
pub(crate) use zk_testing::{
    Authority, TestServer,
    ensemble::skip,
    server::{NodeInfo, Version},
    size::sized,
};

pub(crate) use crate::{exit, support::*, timeouts::*};
