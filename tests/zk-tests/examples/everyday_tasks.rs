//! Runs the programs of the guide's page of everyday tasks as processes, each through a server
//! restart and a session expiry. Checks what they print, and what they leave on the server.
//!
//! `.ci/checks/examples` builds those programs into the folder of this one, and runs it.

use std::{thread, time::Duration};

use zk_blocking::{Wait, code::OpCode};
use zk_testing::TestServer;
use zk_tests::program::{Program, wait_until};

/// How long a restarting server refuses connections.
const DOWNTIME: Duration = Duration::from_millis(300);

/// Longer than the whole run, so that no session expires by itself, even on a loaded machine. An
/// ephemeral node that disappears without an injected expiry was therefore given up by its program.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3600);

/// Runs a program on an empty server, and panics if it misbehaves.
type Check = fn(&TestServer);

fn main() {
    let checks: [(&str, Check); 10] = [
        ("live_config", live_config),
        ("peers", peers),
        ("create_or_update", create_or_update),
        ("counter", counter),
        ("leader", leader),
        ("children", children),
        ("locked_update", locked_update),
        ("brokers", brokers),
        ("once_per_period", once_per_period),
        ("run_once", run_once),
    ];
    thread::scope(|scope| {
        let running = checks.map(|(name, check)| (name, scope.spawn(move || check(&start_server()))));
        for (name, check) in running {
            assert!(check.join().is_ok(), "{name} has failed");
            println!("{name} is right after a restart and an expiry");
        }
    });
}

fn start_server() -> TestServer {
    TestServer::builder().min_session_timeout(SESSION_TIMEOUT).max_session_timeout(SESSION_TIMEOUT).start().unwrap()
}

fn live_config(server: &TestServer) {
    let settings = |rate| format!(r#"Settings {{ requests_per_second: {rate}, log_level: "info" }}"#);
    let program = Program::start(server.address(), "live_config", &[]);
    program.wait_for_line(&settings(100));

    for (rate, fault) in (1..).zip(Fault::ALL) {
        fault.inject(server);
        write(server, "/search/settings", &format!(r#"{{"requests_per_second": {rate}}}"#));
        program.wait_for_line(&settings(rate));
    }
}

fn peers(server: &TestServer) {
    let anna = Program::start(server.address(), "peers", &["anna", "a:80"]);
    anna.wait_for_line(r#"[("anna", b"a:80")]"#);

    for ((id, signal), fault) in [("bert", "INT"), ("cleo", "TERM")].into_iter().zip(Fault::ALL) {
        fault.inject(server);
        let newcomer = Program::start(server.address(), "peers", &[id, "b:80"]);
        let both = format!(r#"[("anna", b"a:80"), ("{id}", b"b:80")]"#);
        anna.wait_for_line(&both);
        newcomer.wait_for_line(&both);

        newcomer.stop(signal);
        wait_until("the newcomer has left", || server.children("/search/peers").unwrap() == ["anna"]);
        anna.wait_for_line(r#"[("anna", b"a:80")]"#);
    }
}

fn create_or_update(server: &TestServer) {
    let start = |text| Program::start(server.address(), "create_or_update", &["/search/motd", text]);
    assert!(start("created").wait_for_exit().success());
    assert_eq!(read(server, "/search/motd"), b"created");

    for (text, fault) in ["second", "third"].into_iter().zip(Fault::ALL) {
        server.swallow_reply(OpCode::SetData);
        let mut program = start(text);
        wait_until("the write is applied", || read(server, "/search/motd") == text.as_bytes());
        program.assert_is_running();
        fault.inject(server);

        assert!(program.wait_for_exit().success());
        assert_eq!(read(server, "/search/motd"), text.as_bytes());
    }
}

fn counter(server: &TestServer) {
    let start = || Program::start(server.address(), "counter", &[]);
    let count = || i64::from_be_bytes(read(server, "/search/runs").try_into().unwrap());
    // As a container, this parent could be deleted. The reply that the server swallows would then
    // be that of a failed write.
    write(server, "/search/runs-ops", "");
    let mut first = start();
    first.wait_for_line("run number 1");
    assert!(first.wait_for_exit().success());
    rewrite(server, "/search/runs");

    for (number, fault) in (2..).zip(Fault::ALL) {
        server.swallow_reply(OpCode::Multi);
        let mut program = start();
        wait_until("the addition is applied", || count() == number);
        program.assert_is_running();
        fault.inject(server);

        if program.wait_for_exit().success() {
            program.wait_for_line(&format!("run number {number}"));
        } else {
            assert_eq!(fault, Fault::Expiry, "only an expiry hides the outcome");
            program.wait_for_line(r#"Error: AtomicNumber::add "/search/runs": outcome unknown"#);
        }
        assert_eq!(count(), number, "each run counts once");
    }
}

fn leader(server: &TestServer) {
    let candidates = || server.children("/search/leader").unwrap_or_default().len();
    let start = || Program::start(server.address(), "leader", &[]);
    let first = start();
    first.wait_for_line("working");
    let mut second = start();
    wait_until("both are candidates", || candidates() == 2);

    Fault::Restart.inject(server);
    first.skip_lines();
    first.wait_for_line("working");
    second.assert_no_new_line();

    first.stop("TERM");
    second.wait_for_line("working");
    let second_session = server.dump("/search/leader")[1].stat.ephemeral_owner;
    let third = start();
    wait_until("both are candidates", || candidates() == 2);
    third.assert_no_new_line();

    assert!(server.expire_session(second_session));
    assert_eq!(second.wait_for_exit().code(), Some(1));
    third.wait_for_line("working");
    stop_and_expect_close(server, third, "INT");
}

fn children(server: &TestServer) {
    let program = Program::start(server.address(), "children", &["/jobs"]);
    program.wait_for_line("[]");

    Fault::Restart.inject(server);
    write(server, "/jobs/a", "1");
    program.wait_for_line(r#"[("a", b"1")]"#);

    Fault::Expiry.inject(server);
    write(server, "/jobs/b", "2");
    program.wait_for_line(r#"[("a", b"1"), ("b", b"2")]"#);

    create_unreadable(server, "/jobs/c");
    Program::start(server.address(), "children", &["/jobs"]).wait_for_line(r#"cannot read c: getData "/jobs/c""#);
}

fn locked_update(server: &TestServer) {
    let paths = ["/search/quotas/anna", "/search/quotas/bert"];
    for path in paths {
        write(server, path, "0");
    }
    let writes = || server.get(paths[0]).unwrap().1.version;
    let programs = [(); 2].map(|()| Program::start(server.address(), "locked_update", &[]));

    for fault in Fault::ALL {
        programs.iter().for_each(|program| program.wait_for_line("wrote"));
        // No round may come between the next two steps.
        server.pause();
        let before = writes();
        server.swallow_reply(OpCode::Multi);
        server.resume();
        wait_until("a round is applied", || writes() > before);
        fault.inject(server);

        for program in &programs {
            program.skip_lines();
            program.wait_for_line("wrote");
        }
    }

    for (program, signal) in programs.into_iter().zip(["INT", "TERM"]) {
        program.stop(signal);
    }
    for path in paths {
        assert_eq!(read(server, path), writes().to_string().as_bytes(), "each write adds 1 to {path}");
    }
}

fn brokers(server: &TestServer) {
    let start = || Program::start(server.address(), "brokers", &[]);
    start().wait_for_line(r#"Error: getData "/brokers/ids": no such node"#);
    write(server, "/brokers/ids/1", r#"{"endpoints":["SSL://b1:9093"],"host":null,"port":-1,"version":5}"#);
    write(server, "/brokers/ids/2", r#"{"endpoints":7}"#);
    create_unreadable(server, "/brokers/ids/3");
    write(server, "/brokers/topics", "none");
    let lists = || server.requests().get(&OpCode::GetChildren).copied();

    for fault in Fault::ALL {
        let before = lists();
        server.swallow_reply(OpCode::GetChildren);
        let mut program = start();
        wait_until("the brokers are listed", || lists() > before);
        fault.inject(server);

        program.wait_for_line(r#"broker 1 is at ["SSL://b1:9093"]"#);
        program.wait_for_line(r#"cannot read broker 2: decode "/brokers/ids/2""#);
        program.wait_for_line(r#"cannot read broker 3: getData "/brokers/ids/3""#);
        program.wait_for_line("/brokers/ids/2 = ");
        program.wait_for_line("cannot read /brokers/ids/3");
        program.wait_for_line(r#"/brokers/topics = b"none""#);
        assert!(program.wait_for_exit().success());
    }
}

fn once_per_period(server: &TestServer) {
    for (signal, fault) in ["INT", "TERM"].into_iter().zip(Fault::ALL) {
        write(server, "/search/report", "10 begun by 7");
        let program = Program::start(server.address(), "once_per_period", &[]);
        program.wait_for_line("starting");
        fault.inject(server);

        program.wait_for_line("finished");
        wait_until("the success is recorded", || read(server, "/search/report").ends_with(b" done"));
        stop_and_expect_close(server, program, signal);
    }
}

fn run_once(server: &TestServer) {
    const MARKER: &str = "/search/migrations/7/done";
    let start = || Program::start(server.address(), "run_once", &[]);
    let transactions = || server.requests().get(&OpCode::Multi).copied();
    write(server, "/search/migrations/7/lock", "");

    for fault in Fault::ALL {
        server.swallow_reply(OpCode::Multi);
        let mut first = start();
        first.wait_for_line("migrating");
        wait_until("the marker exists", || server.get(MARKER).is_some());
        fault.inject(server);
        assert!(first.wait_for_exit().success());

        let before = transactions();
        let mut second = start();
        second.wait_for_line("migration 7 is done");
        assert!(second.wait_for_exit().success());
        assert_eq!(transactions(), before, "the second run has nothing to record");

        let operator = zk_blocking::connect(&server.connect_string()).unwrap();
        operator.delete(MARKER).wait().unwrap();
        operator.close().wait().unwrap();
    }
}

fn stop_and_expect_close(server: &TestServer, program: Program, signal: &str) {
    let closes = || server.requests().get(&OpCode::CloseSession).copied();
    let before = closes();
    program.stop(signal);
    wait_until("the program closes its session", || closes() > before);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Restart,
    Expiry,
}

impl Fault {
    const ALL: [Self; 2] = [Self::Restart, Self::Expiry];

    fn inject(self, server: &TestServer) {
        match self {
            Self::Restart => {
                server.refuse_connections(true);
                server.restart();
                thread::sleep(DOWNTIME);
                server.refuse_connections(false);
            }
            Self::Expiry => server.expire_sessions(),
        }
    }
}

/// Creates or updates a node, in a session of its own.
fn write(server: &TestServer, path: &str, text: &str) {
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    client.upsert(path, text).wait().unwrap();
    client.close().wait().unwrap();
}

/// Takes a node past version 0, so that the next `multi` of an update is its write, and not a pin.
fn rewrite(server: &TestServer, path: &str) {
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    client.set_data(path, read(server, path)).wait().unwrap();
    client.close().wait().unwrap();
}

fn create_unreadable(server: &TestServer, path: &str) {
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    client.create(path, b"{}").acl(&["world:anyone:w".parse().unwrap()]).wait().unwrap();
    client.close().wait().unwrap();
}

fn read(server: &TestServer, path: &str) -> Vec<u8> {
    server.get(path).and_then(|(data, _)| data).unwrap_or_default().to_vec()
}
