//! Counts the system calls of a request with strace.

#![cfg(target_os = "linux")]

use std::{
    collections::BTreeMap,
    env, fs,
    process::{self, Command},
};

use zk_blocking::Wait;
use zk_testing::{TestServer, ensemble::skip};

const WARM_UP_REQUESTS: usize = 1000;
const REQUESTS: usize = 10_000;

/// The shortest interval at which the background thread checks whether it must drive the client
/// again. A check is one system call.
const TAKEOVER_CHECK_SECONDS: f64 = 0.002;

/// A caller normally waits in a blocking read. If a request takes this long, that read can time
/// out, or the background thread can take over.
const SLOW_REQUEST_SECONDS: f64 = 0.002;

/// How many requests then use `epoll_wait` instead.
const POLLS_AFTER_SLOW_REQUEST: usize = 64;

/// The number of calls of each system call, and the seconds in which they were made.
#[derive(Debug, Default)]
struct Calls {
    counts: BTreeMap<String, usize>,
    seconds: f64,
    slow_requests: usize,
    timed_out_reads: usize,
}

/// The variable that passes the server's address to the child process under strace.
const SERVERS: &str = "ZK_BLOCKING_TRACED";

/// How many measurements to try. On a busy machine, threads may be interrupted in the middle of a
/// request, which then costs more. So one clean measurement is enough.
const ATTEMPTS: usize = 10;

#[test]
fn a_request_of_a_lone_thread_is_one_write_and_one_read() {
    if skip::without_program("strace") {
        return;
    }
    let mut failed_attempts = Vec::new();
    for _ in 0..ATTEMPTS {
        let calls = count_calls(&trace_requests());
        if has_no_overhead(&calls) {
            return;
        }
        failed_attempts.push(calls);
    }
    panic!("expected one write and one read for each of {REQUESTS} requests, but counted {failed_attempts:?}");
}

/// Returns whether a typical request cost only one write and one read: it needed no poll, and no
/// thread had to wake another.
fn has_no_overhead(calls: &Calls) -> bool {
    let [writes, polls, reads, wakes] =
        ["sendto", "epoll_wait", "recvfrom", "write"].map(|name| calls.counts.get(name).copied().unwrap_or_default());
    let expected_writes_and_reads = 2 * REQUESTS;
    let extra_calls = calls.counts.values().sum::<usize>().saturating_sub(expected_writes_and_reads + polls);
    // The background thread checks on a timer, so a slower run has more takeover checks.
    let takeover_checks = (calls.seconds / TAKEOVER_CHECK_SECONDS) as usize;
    // A busy machine causes any number of slow requests. One counts only if its read has timed out,
    // or the caller had to wake the background thread. Few other requests may poll.
    let interruptions = calls.slow_requests.min(calls.timed_out_reads + wakes);
    let max_polls = interruptions * POLLS_AFTER_SLOW_REQUEST + REQUESTS / 10;
    // A slack of 2 % allows for heartbeats.
    let max_extra_calls = takeover_checks + REQUESTS / 50;
    writes >= REQUESTS && reads >= REQUESTS && polls <= max_polls && extra_calls <= max_extra_calls
}

#[test]
#[ignore = "the other test runs this under strace"]
fn traced_child() {
    let Ok(servers) = env::var(SERVERS) else { return };
    let client = zk_blocking::connect(&servers).unwrap();
    let read = |count: usize| {
        for _ in 0..count {
            client.exists("/").wait().unwrap();
        }
    };
    read(WARM_UP_REQUESTS);
    println!("begin");
    read(REQUESTS);
    println!("end");
}

/// Runs `traced_child` under strace, and returns the trace of all its threads.
fn trace_requests() -> String {
    let server = TestServer::start().unwrap();
    let trace = env::temp_dir().join(format!("zk-blocking-system-calls-{}", process::id()));

    let output = Command::new("strace")
        .args(["--follow-forks", "--quiet=all", "--signal=none", "--absolute-timestamps=unix,us", "--output"])
        .arg(&trace)
        .arg(env::current_exe().unwrap())
        .args(["--ignored", "--exact", "--nocapture", "system_calls::traced_child"])
        .env(SERVERS, server.connect_string())
        .output()
        .unwrap();
    let lines = fs::read_to_string(&trace).unwrap();
    fs::remove_file(&trace).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    lines
}

/// Counts the system calls between the child's output lines `begin` and `end`.
fn count_calls(trace: &str) -> Calls {
    let marked = trace.lines().skip_while(|line| !line.contains(r#""begin\n""#)).skip(1);
    let marked = marked.take_while(|line| !line.contains(r#""end\n""#));
    let mut calls = Calls::default();
    let mut began = None;
    let mut last_write = None;
    for line in marked {
        // A line contains the thread's number, the time, and the call. A call that another thread
        // has interrupted has a second line, `<... NAME resumed>`, which is not counted.
        let (_, timed) = line.split_once(' ').unwrap();
        let (time, call) = timed.trim_start().split_once(' ').unwrap();
        let time: f64 = time.parse().unwrap_or_else(|_| panic!("{line:?}"));
        let first_time = *began.get_or_insert(time);
        calls.seconds = time - first_time;
        let is_blocking_read = call.contains("recvfrom") && !call.contains("MSG_DONTWAIT");
        calls.timed_out_reads += usize::from(is_blocking_read && call.contains("EAGAIN"));
        if let Some((name, _)) = call.trim_start().split_once('(') {
            if name == "sendto" {
                let previous = last_write.replace(time).unwrap_or(time);
                calls.slow_requests += usize::from(time - previous >= SLOW_REQUEST_SECONDS);
            }
            if !name.starts_with("<...") {
                *calls.counts.entry(name.to_string()).or_default() += 1;
            }
        }
    }
    calls
}
