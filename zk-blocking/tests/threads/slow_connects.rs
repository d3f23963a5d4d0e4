//! A socket that is still connecting is not taken for an open connection, even if the system
//! reports its peer, as Windows does. strace gives Linux that habit.

#![cfg(target_os = "linux")]

use std::{
    assert_matches, env,
    net::{Ipv4Addr, TcpListener, TcpStream},
    process::Command,
};

use zk_testing::ensemble::skip;

use crate::prelude::*;

/// The variable that passes the listener's address to the child process under strace.
const SERVERS: &str = "ZK_BLOCKING_TRACED";

#[test]
fn a_connecting_socket_is_not_used_although_it_has_a_peer() {
    if skip::without_program("strace") {
        return;
    }
    // Linux does not answer connection attempts while a listener's queue is full.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    rustix::net::listen(&listener, 0).unwrap();
    let address = listener.local_addr().unwrap();
    let _queued = TcpStream::connect(address).unwrap();
    // The start of a `sockaddr_in`: the family `AF_INET`, in the machine's byte order.
    let family = if cfg!(target_endian = "little") { "0200" } else { "0002" };

    let output = Command::new("strace")
        .args(["--follow-forks", "--trace=getpeername,setsockopt"])
        .arg(format!("--inject=getpeername:retval=0:poke_exit=@arg2={family}"))
        .arg(env::current_exe().unwrap())
        .args(["--ignored", "--exact", "slow_connects::traced_child"])
        .env(SERVERS, address.to_string())
        .output()
        .unwrap();

    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && trace.contains("INJECTED"), "{trace}");
    // The client sets the options of an open connection. Windows refuses that any earlier.
    assert!(!trace.contains("setsockopt"), "{trace}");
}

#[test]
#[ignore = "the other test runs this under strace"]
fn traced_child() {
    let Ok(servers) = env::var(SERVERS) else { return };
    let client = crate::builder(&servers).connect_lazy();
    // Each call wakes the driver, which then checks its socket.
    for _ in 0..10 {
        let error = client.exists("/").timeout(Duration::from_millis(30)).wait().unwrap_err();
        assert_matches!(error.kind(), ErrorKind::TimedOut { .. }, "{error}");
    }
}
