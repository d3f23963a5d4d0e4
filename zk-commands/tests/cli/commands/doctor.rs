//! `doctor`, on healthy servers and on servers with a problem.
//!
//! `zk doctor` probes each server and prints *findings*, such as `server-down`. Each has a
//! severity: `note`, `risk` or `problem`.

use std::{
    io,
    net::{Shutdown, TcpStream},
    sync::atomic::{AtomicBool, Ordering},
    time::Instant,
};

use zk_testing::{
    ensemble::{Builder, Ensemble},
    server::ReadOnly,
};

use crate::prelude::*;

/// Findings that a busy machine can cause, although the server is healthy.
const LOAD_DEPENDENT_FINDINGS: [&str; 9] = [
    "slow-server",
    "slow-writes",
    "lagging-server",
    "slow-lookup",
    "slow-connect",
    "slow-tls",
    "slow-session",
    "long-election",
    "long-pause",
];

/// `doctor` waits this long for a session on a `fake_server`, which must answer its four-letter
/// words within the same time.
const FAKE_SERVER_TIMEOUT: &str = "--timeout 4s";

const NO_FINDINGS: [&str; 0] = [];

/// The result of `zk --json doctor`.
struct Report {
    code: Option<i32>,
    json: Value,
}

impl Report {
    /// Runs `zk doctor` with these options, and asserts that its exit code matches its findings.
    #[track_caller]
    fn run(zk: &Zk, options: &str) -> Self {
        let outcome = zk.run(&format!("--json doctor {options}"));
        assert_eq!(outcome.stderr, "", "{outcome}");
        let report = Self { code: outcome.code, json: json_lines(outcome.stdout_text()).remove(0) };
        let has_risk_or_problem = report.findings().any(|finding| finding["severity"] != "note");
        // `noSession` says why no session could be opened on a server. It is null after success.
        let has_session = report.json["servers"].as_array().unwrap().iter().any(|server| server["noSession"].is_null());
        let expected = if !has_session {
            exit::CONNECTION
        } else if has_risk_or_problem {
            exit::PROBLEMS_FOUND
        } else {
            0
        };
        assert_eq!(report.code, Some(expected), "{outcome}");
        report
    }

    fn findings(&self) -> impl Iterator<Item = &Value> {
        self.json["findings"].as_array().unwrap().iter()
    }

    /// Returns the names of all findings, without those that a busy machine can cause.
    fn finding_names(&self) -> Vec<&str> {
        self.findings()
            .map(|finding| finding["name"].as_str().unwrap())
            .filter(|name| !LOAD_DEPENDENT_FINDINGS.contains(name))
            .collect()
    }

    #[track_caller]
    fn finding_about(&self, name: &str, server: &str) -> &Value {
        let found = self.findings().find(|finding| finding["name"] == name && finding["server"] == server);
        found.unwrap_or_else(|| panic!("no {name} of {server}: {:#}", self.json))
    }
}

/// A client with a chroot needs no access to `/`.
#[test]
fn an_unreadable_root_is_no_problem() {
    let (server, zk) = in_memory();
    zk.ok("create /app");
    // Sets an ACL that excludes this test's clients.
    zk.set_irreversible_acl("/", "digest:admin:fvtaJ0hPgm0K1S2mCOcQkMxB1yQ=:cdrwa");

    let report = Report::run(&Zk::on(format!("{}/app", server.connect_string())), "");

    assert!(report.findings().all(|finding| finding["severity"] != "problem"), "{:#}", report.json);
}

#[test]
fn a_healthy_server_is_measured_and_the_probe_node_is_deleted() {
    on_each_server("doctor", |zk| {
        let report = Report::run(zk, "");

        assert_eq!(report.finding_names(), ["single-server"]);
        let server = &report.json["servers"][0];
        for figure in ["lookupMs", "connectMs", "sessionMs"] {
            assert!(server[figure].as_f64().is_some_and(|ms| ms > 0.0), "{figure}: {server}");
        }
        for figure in ["readMs", "syncMs", "writeMs"] {
            let median = server[figure]["median"].as_f64();
            let longest = server[figure]["longest"].as_f64();
            assert!(median > Some(0.0) && longest >= median, "{figure}: {server}");
        }
        for clock in ["clock", "leaderClock"] {
            // The server runs on this machine, so its clock offset must be within the measurement
            // error.
            let ahead = server[clock]["aheadMs"].as_i64().unwrap();
            assert!(ahead.abs() <= server[clock]["errorMs"].as_i64().unwrap(), "{clock}: {server}");
        }
        assert_eq!(server["unanswered"], Value::Array(Vec::new()));
        assert_eq!(zk.ok("ls /"), "", "doctor must delete the node that it created");
        let text = zk.run("doctor");
        assert!(text.stdout_text().contains(" standalone 3."), "{text}");
        assert!(text.stdout_text().contains("Note: "), "{text}");
    });
}

#[test]
fn no_write_and_read_only_create_no_node() {
    let (server, zk) = in_memory();
    for options in ["--no-write", "--read-only"] {
        let report = Report::run(&zk, options);
        assert_eq!(report.json["servers"][0]["writeMs"], Value::Null, "{options}");
    }
    let requests = server.requests();
    assert!(!requests.keys().any(|op| format!("{op:?}").starts_with("Create")), "{requests:?}");
}

#[test]
fn a_server_that_is_down_is_reported_with_the_reason() {
    let (_server, up) = in_memory();
    let closed = ClosedPort::new();
    let down = closed.address.to_string();

    let report = Report::run(&Zk::on(format!("{},{down}", up.servers())), "");
    let finding = report.finding_about("server-down", &down);
    assert_eq!(finding["severity"], "problem");
    assert!(finding["text"].as_str().unwrap().contains("refused"), "{finding}");

    let report = Report::run(&Zk::on(format!("{down},{}", ClosedPort::new().address)), "");
    assert_eq!(report.code, Some(exit::CONNECTION));
    assert_eq!(report.finding_names()[0], "no-server");
}

#[test]
fn unrelated_servers_are_told_apart_from_two_names_of_one_server() {
    if skip::without_server() {
        return;
    }
    let (one, _) = in_memory();
    let (other, _) = in_memory();
    let real = zk_testing::ensemble::shared();
    for options in ["", "--no-write"] {
        for second in [other.connect_string(), real.connect_string()] {
            let report = Report::run(&Zk::on(format!("{},{second}", one.connect_string())), options);

            let finding = report.findings().next().unwrap();
            assert_eq!(finding["name"], "separate-ensembles");
            assert_eq!(finding["severity"], "problem");
            assert!(finding["text"].as_str().unwrap().contains(&second), "{finding}");
        }
    }
    // With two entries in the connect string, not even `single-server` is reported.
    let by_two_names = |port: u16| Report::run(&Zk::on(format!("127.0.0.1:{port},localhost:{port}")), "");
    assert_eq!(by_two_names(one.port()).finding_names(), NO_FINDINGS);
    // Clients refuse a real standalone server there. Other tests write to the shared one.
    let idle = zk_testing::ensemble::Server::start().unwrap();
    assert_eq!(by_two_names(idle.port()).finding_names(), ["standalone-in-list"; 2]);
}

#[test]
fn a_balancer_counts_as_the_servers_behind_it() {
    let server = TestServer::builder().super_digest(&zk_blocking::acl::digest_id("super", "pw")).start().unwrap();
    let zk = Zk::on(server.connect_string());
    let config: Vec<_> = (1..=3).map(|id| format!("server.{id}=zk{id}:1:2:participant;2181")).collect();
    zk.run_with_stdin("--auth digest:super:pw set /zookeeper/config -", config.join("\n")).ok();

    for (options, severity) in
        [("", Some("risk")), ("--balanced-servers 2", Some("note")), ("--balanced-servers 3", None)]
    {
        let report = Report::run(&zk, options);

        let finding = report.findings().find(|finding| finding["name"] == "short-list");
        assert_eq!(finding.map(|finding| finding["severity"].as_str().unwrap()), severity, "{options}");
    }
}

/// Starts another member of `server`'s ensemble, and returns its address. It relays every
/// connection to `server`, but passes each answer to `srvr` through `edit`.
fn member_with_status(server: &TestServer, mut edit: impl FnMut(String) -> String + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let target = server.address();
    let relay = |from: &TcpStream, to: &TcpStream| {
        let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().unwrap());
        to.set_nodelay(true).unwrap();
        thread::spawn(move || {
            _ = io::copy(&mut from, &mut to);
            _ = to.shutdown(Shutdown::Write);
        });
    };
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut word = [0; 4];
            if client.read_exact(&mut word).is_err() {
                continue;
            }
            let mut upstream = TcpStream::connect(target).unwrap();
            upstream.write_all(&word).unwrap();
            if word == *b"srvr" {
                _ = client.write_all(edit(io::read_to_string(upstream).unwrap()).as_bytes());
            } else {
                relay(&client, &upstream);
                relay(&upstream, &client);
            }
        }
    });
    address
}

#[test]
fn servers_at_rest_with_different_node_counts_are_a_problem() {
    let (server, zk) = in_memory();
    let finding = |member: String| {
        let report = Report::run(&Zk::on(format!("{},{member}", zk.servers())), "--no-write");
        report.findings().find(|finding| finding["name"] == "trees-differ").cloned()
    };
    // Puts digits before the number.
    let prefix = |status: String, field: &str, digits: u32| status.replace(field, &format!("{field}{digits}"));
    let more_nodes = move |status| prefix(status, "Node count: ", 10);

    let larger = member_with_status(&server, more_nodes);
    let problem = finding(larger.clone()).unwrap();
    assert_eq!(problem["severity"], "problem");
    assert!(problem["text"].as_str().unwrap().contains(&format!("{larger} has 10")), "{problem}");

    let equal = member_with_status(&server, |status| status);
    let further_ahead = member_with_status(&server, move |status| prefix(more_nodes(status), "Zxid: 0x", 1));
    let mut answers = 0;
    let busy = member_with_status(&server, move |status| {
        answers += 1;
        prefix(status, "Node count: ", answers)
    });
    let keeper = member_with_status(&server, move |status| more_nodes(status).replace("version: ", "version: v"));
    for member in [equal, further_ahead, busy, keeper] {
        assert_eq!(finding(member), None);
    }
}

#[test]
fn a_terminal_shows_empty_lines_between_the_parts_of_the_report() {
    if without_terminal() {
        return;
    }
    // Allowing only `srvr` adds the part "Not available" after the numbered findings.
    let server = TestServer::builder().options(|options| options.four_letter_words = Some(vec!["srvr".into()]));
    let server = server.start().unwrap();

    let shown = Zk::on(server.connect_string()).on_terminal("doctor --no-write");

    assert!(
        shown.stdout_text().contains("\r\n\r\n1. ") && shown.stdout_text().contains("\r\n\r\nNot available"),
        "{shown}"
    );
    // `zk` escapes control characters on a terminal, but must not escape its own line breaks.
    assert!(!shown.stdout_text().contains("\\u{"), "{shown}");
}

/// Starts a server that only answers these four-letter words, and returns its address.
fn fake_server(answers: &'static [(&str, &str)]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let mut word = [0; 4];
            _ = connection.read_exact(&mut word);
            let answer = answers.iter().find(|(known, _)| known.as_bytes() == word);
            _ = connection.write_all(answer.map_or("", |(_, answer)| answer).as_bytes());
        }
    });
    address
}

#[test]
fn the_status_of_clickhouse_keeper_is_understood() {
    const STATUS: &str = "ClickHouse Keeper version: v24.8.4.13-stable-5319\nLatency min/avg/max: 0/1/25\n\
                          Received: 41\nSent: 40\nConnections: 1\nOutstanding: 0\nZxid: 0x2a\nMode: leader\nNode count: 5\n";
    let zk = Zk::on(fake_server(&[("srvr", STATUS)]));

    let answer = &zk.json("srvr")[0]["answer"];

    assert_eq!(answer["mode"], "leader");
    assert_eq!(answer["zxid"], "0x2a");
    assert_eq!(answer["sent"], 40);
    let report = zk.run(&format!("{FAKE_SERVER_TIMEOUT} doctor"));
    assert!(report.stdout_text().contains(" leader v24.8.4.13 "), "{report}");
}

#[test]
fn the_floats_of_the_prometheus_provider_are_checked() {
    let server =
        fake_server(&[("mntr", "zk_open_file_descriptor_count\t9900000.0\nzk_max_file_descriptor_count\t1.0E7\n")]);
    let zk = Zk::on(server);

    let report = Report::run(&zk, "");

    assert!(report.finding_names().contains(&"files-near-limit"), "{:#}", report.json);
    assert_eq!(report.json["servers"][0]["maxOpenFiles"], 10_000_000);
    assert_eq!(zk.json("mntr")[0]["answer"]["zk_max_file_descriptor_count"], "1.0E7");
}

#[test]
fn checks_are_listed_as_not_available_if_their_metrics_have_no_maximum() {
    const PROMETHEUS: &str =
        "zk_fsynctime_count\t3.0\nzk_jvm_pause_time_ms_count\t0.0\nzk_leader_unavailable_time_count\t1.0\n";
    let without_maxima = fake_server(&[("mntr", PROMETHEUS)]);
    let with_maximum = fake_server(&[("mntr", "zk_fsynctime_count\t3\nzk_max_fsynctime\t1\n")]);
    let zk = Zk::on(format!("{without_maxima},{with_maximum}"));

    let servers = &Report::run(&zk, "").json["servers"];
    let text = zk.run("doctor");

    assert_eq!(servers[0]["checksWithoutMaximum"], json!(["long-election", "slow-disk", "long-pause"]));
    assert_eq!(servers[1]["checksWithoutMaximum"], json!([]));
    assert!(text.stdout_text().contains(&format!("Not available:\n   {without_maxima}: longest election")), "{text}");
}

#[test]
fn leader_serves_is_named_only_for_a_running_server_beside_followers() {
    let (server, _) = in_memory();
    let [follower, leader] = ["follower", "leader"]
        .map(|mode| member_with_status(&server, move |status| status.replace("standalone", mode)));
    let running = fake_server(&[("srvr", "This ZooKeeper instance is not currently serving requests\n")]);
    let closed = ClosedPort::new();
    let stopped = closed.address.to_string();
    for (down, other, is_named) in [
        (&running, &follower, true),
        (&running, &leader, false),
        (&running, &stopped, false),
        (&stopped, &follower, false),
    ] {
        let report = Report::run(&Zk::on(format!("{down},{other}")), "--no-write");

        let text = report.finding_about("server-down", down)["text"].as_str().unwrap();
        assert_eq!(text.contains("`leaderServes=no`"), is_named, "{:#}", report.json);
    }
}

#[test]
fn a_long_election_is_reported_as_harmless_to_sessions() {
    // The election took 12 s, three times the session timeout. Sessions survive that, because only
    // a leader expires them, and a new leader restarts their timeouts.
    let server = fake_server(&[("mntr", "zk_max_leader_unavailable_time\t12000\n")]);

    let report = Report::run(&Zk::on(&server), &format!("{FAKE_SERVER_TIMEOUT} --session-timeout 4s"));

    let text = report.finding_about("long-election", &server)["text"].as_str().unwrap();
    assert!(text.contains("12 s without a leader") && text.contains("sessions outlast that"), "{text}");
}

#[test]
fn a_sync_limit_longer_than_late_write_wait_is_reported() {
    // A write whose reply was lost can still be applied for `syncLimit` + 1 ticks: 11 × 2 s = 22 s.
    // `--late-write-wait` is how long clients allow for that, by default only 12 s.
    let zk = Zk::on(fake_server(&[("conf", "tickTime=2000\nsyncLimit=10\n")]));
    let finding = |options| {
        let report = Report::run(&zk, &format!("{FAKE_SERVER_TIMEOUT} {options}"));
        report.findings().find(|one| one["name"] == "long-sync-limit").cloned()
    };

    let text = finding("").unwrap()["text"].to_string();

    assert!(text.contains("22 s late, but clients wait 12 s"), "{text}");
    assert_eq!(finding("--late-write-wait 22s"), None);
}

#[test]
fn only_the_slow_server_is_reported_as_slow() {
    let slow = TestServer::start().unwrap();
    let quick = TestServer::start().unwrap();
    slow.delay_replies(Duration::from_millis(150));
    let zk = Zk::on(format!("{},{}", quick.connect_string(), slow.connect_string()));

    let report = Report::run(&zk, "--no-write");

    assert_eq!(report.finding_about("slow-server", &slow.connect_string())["severity"], "risk");
    let median = |index: usize| report.json["servers"][index]["readMs"]["median"].as_f64().unwrap();
    assert!(median(0) < median(1) && median(1) >= 150.0, "{:#}", report.json);
}

#[test]
fn a_session_timeout_that_is_not_granted_is_reported_with_the_bounds() {
    let server = TestServer::builder().max_session_timeout(Duration::from_secs(5)).start().unwrap();
    let zk = Zk::on(server.connect_string());

    let report = Report::run(&zk, "--session-timeout 20s");

    let text = report.finding_about("session-timeout", &server.connect_string())["text"].as_str().unwrap().to_owned();
    // The minimum of 1 s is the test server's default: two ticks of 500 ms.
    assert_eq!(text, "grants a session timeout of 5 s instead of the requested 20 s; it allows 1 s to 5 s");
    assert!(!Report::run(&zk, "--session-timeout 4s").finding_names().contains(&"session-timeout"));
}

#[test]
fn words_that_the_server_does_not_allow_are_listed() {
    let server = TestServer::builder().options(|options| options.four_letter_words = Some(vec!["srvr".into()]));
    let server = server.start().unwrap();
    let zk = Zk::on(server.connect_string());

    let report = Report::run(&zk, "");

    assert_eq!(report.finding_names(), ["single-server"]);
    let unanswered = report.json["servers"][0]["unanswered"].as_array().unwrap();
    assert_eq!(
        unanswered.iter().map(|one| one["word"].as_str().unwrap()).collect::<Vec<_>>(),
        ["cons", "conf", "mntr"]
    );
    let text = zk.run("doctor");
    let (_, missing) = text.stdout_text().split_once("Not available:\n").unwrap();
    assert!(missing.contains("limits and configuration, open files"), "{text}");
    assert!(missing.ends_with("add conf, cons, mntr to `4lw.commands.whitelist` in zoo.cfg.\n"), "{text}");
}

#[test]
fn certificates_that_expire_soon_are_reported() {
    const DAY: Duration = Duration::from_hours(24);
    let authority = Authority::new("an authority");
    let ca = temp_file("doctor-ca.pem", authority.pem().as_bytes());
    for (days, severity) in [(5, Some("problem")), (20, Some("risk")), (100, None)] {
        // The report rounds down to whole days. The extra half day keeps the result at `days`.
        let identity = authority.issue_for(["127.0.0.1"], DAY * days + DAY / 2);
        let server = TestServer::builder().tls(&identity).start().unwrap();
        let zk = Zk::on(server.connect_string());

        let report = Report::run(&zk, &format!("--tls-ca {ca}"));

        let found = report.findings().find(|finding| finding["name"] == "certificate-ends");
        assert_eq!(found.map(|finding| finding["severity"].as_str().unwrap()), severity, "{:#}", report.json);
        if let Some(found) = found {
            assert!(found["text"].as_str().unwrap().contains(&format!("expires in {days} days")), "{found}");
        }
        assert!(report.json["servers"][0]["tlsMs"].is_number());
        assert_eq!(report.json["servers"][0]["mode"], "standalone", "four-letter words use TLS too");
    }
}

#[test]
fn expiring_certificates_are_found_in_stores_chains_and_the_ca_in_use() {
    if without_openssl() {
        return;
    }
    let folder = temp_folder("doctor-chains");
    fs::create_dir_all(&folder).unwrap();
    let openssl = |line: String| {
        let output = Command::new("openssl").args(line.split_whitespace()).current_dir(&folder).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    let new_key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    let issue = |name: &str, subject: &str, days: u32, options: &str| {
        openssl(format!(
            "req -x509 {new_key} -keyout {name}.key -out {name} -subj /CN={subject} -days {days} {options}"
        ));
    };
    let leaf = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";
    issue("root", "root", 100, "");
    issue("namesake", "root", 2, "");
    openssl("req -x509 -key root.key -out old-root -subj /CN=root -days 2".into());
    issue("middle", "middle", 2, "-CA root -CAkey root.key");
    issue("server", "server", 100, &format!("{leaf} -CA root -CAkey root.key"));
    issue("soon", "client", 2, &format!("{leaf} -CA root -CAkey root.key"));
    issue("client", "client", 100, &format!("{leaf} -CA middle -CAkey middle.key"));
    openssl("pkcs12 -export -iter 10 -in soon -inkey soon.key -out soon.p12 -passout pass:".into());
    let text = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
    fs::write(folder.join("chain"), text("client") + &text("middle")).unwrap();
    openssl("req -x509 -key middle.key -out renewed -subj /CN=middle -days 100 -CA root -CAkey root.key".into());
    fs::write(folder.join("padded"), ["client", "middle", "renewed", "namesake"].map(text).concat()).unwrap();
    fs::write(folder.join("bundle"), text("old-root") + &text("namesake") + &text("root")).unwrap();
    fs::write(folder.join("stale"), text("old-root")).unwrap();
    let mut identity = Authority::new("unused").issue(["unused"]);
    identity.certificates = text("server");
    identity.key = text("server.key");
    let server = TestServer::builder().tls(&identity).start().unwrap();
    let zk = Zk::on(server.connect_string());

    for (options, expected) in [
        ("--tls-ca @/bundle", None),
        ("--tls-ca @/root --tls-cert @/padded --tls-key @/client.key", None),
        ("--tls-ca @/stale", Some("the trusted CA CN=root")),
        ("--tls-trust-store @/stale", Some("the trusted CA CN=root")),
        ("--tls-ca @/root --tls-cert @/soon --tls-key @/soon.key", Some("the certificate of this client")),
        ("--tls-ca @/root --tls-key-store @/soon.p12", Some("the certificate of this client")),
        (
            "--tls-ca @/root --tls-cert @/chain --tls-key @/client.key",
            Some("the certificate CN=middle in the chain of this client"),
        ),
    ] {
        let report = Report::run(&zk, &options.replace('@', folder.to_str().unwrap()));

        let found = report.findings().filter(|finding| finding["name"] == "certificate-ends");
        let subjects = found.map(|finding| finding["text"].as_str().unwrap().split_once(" expires in ").unwrap().0);
        assert_eq!(Vec::from_iter(subjects), Vec::from_iter(expected), "{options}: {:#}", report.json);
    }
}

#[test]
fn a_missing_chroot_and_a_server_without_a_quorum_are_reported() {
    let (server, zk) = in_memory();
    let report = Report::run(&Zk::on(format!("{}/none", zk.servers())), "");
    assert_eq!(report.finding_about("no-root", zk.servers())["severity"], "problem");

    // A real server becomes read-only when it has lost its quorum.
    server.set_read_only(Some(ReadOnly::LocalSessions));
    let report = Report::run(&zk, "--read-only");
    assert_eq!(report.finding_about("read-only", zk.servers())["severity"], "problem");
}

#[test]
#[ignore = "nightly"]
fn a_follower_that_lags_or_is_down_is_reported() {
    // Three voters, and a fourth member: an observer that is configured but never started.
    let [quorum_port, election_port, client_port] = &[(); 3].map(|()| ClosedPort::new());
    let observer = client_port.address.to_string();
    let member = format!("{}:{}:observer;{observer}", quorum_port.address, election_port.address.port());
    let ensemble = Builder::new().proxied_peers().property("server.4", member).start_ensemble(3).unwrap();
    let zk = Zk::on(ensemble.connect_string());
    let healthy = Report::run(&zk, "");
    assert_eq!(healthy.finding_names(), NO_FINDINGS, "{:#}", healthy.json);
    let modes = healthy.json["servers"].as_array().unwrap().iter().map(|server| server["mode"].as_str().unwrap());
    assert_eq!(modes.filter(|mode| *mode == "follower").count(), 2);

    // The observer is reported once it is in the connect string.
    let report = Report::run(&Zk::on(format!("{},{observer}", zk.servers())), "");
    assert_eq!(report.finding_names(), ["server-down"], "{:#}", report.json);
    let text = report.finding_about("server-down", &observer)["text"].as_str().unwrap();
    assert!(text.ends_with("; it is an observer, which does not vote"), "{text}");

    let leader = ensemble.wait_quorum(Duration::from_secs(60)).unwrap();
    let follower = (leader + 1) % 3;
    let lagging = ensemble.server(follower).connect_string();
    let report = report_while_follower_lags(&zk, &ensemble, leader, follower);
    assert_eq!(report.finding_about("lagging-server", &lagging)["severity"], "problem");

    ensemble.server(follower).kill().unwrap();
    let report = Report::run(&zk, "");
    let text = report.finding_about("server-down", &lagging)["text"].as_str().unwrap();
    assert!(text.ends_with("; if another server fails, the ensemble stops"), "{text}");
}

fn report_while_follower_lags(zk: &Zk, ensemble: &Ensemble, leader: usize, follower: usize) -> Report {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            // Hold back the leader's packets for 700 ms at a time: long enough to count as lag, but
            // too short to disconnect the follower. The time limit lets the scope end if the test
            // panics before it sets `is_done`.
            let start = Instant::now();
            while !is_done.load(Ordering::Relaxed) && start.elapsed() < Duration::from_secs(60) {
                ensemble.peers().unwrap().silence(leader, follower);
                thread::sleep(Duration::from_millis(700));
                ensemble.peers().unwrap().heal().unwrap();
                // Lets the delayed packets through before the next delay begins.
                thread::sleep(Duration::from_millis(2));
            }
        });
        // If all replies arrive between two delays, `zk` sees no lag, so try several times.
        let reports_lag = |report: &Report| report.findings().any(|finding| finding["name"] == "lagging-server");
        let report = (0..10).map(|_| Report::run(zk, "")).find(reports_lag);
        is_done.store(true, Ordering::Relaxed);
        report.expect("no report names the lagging server")
    })
}

#[test]
fn an_observer_is_recognized_by_either_of_its_client_addresses() {
    let server = TestServer::builder().super_digest(&zk_blocking::acl::digest_id("super", "pw")).start().unwrap();
    let voter = server.connect_string();
    let closed = ClosedPort::new();
    let observer = closed.address.to_string();
    // A member's line ends with `<client address>;<secure client address>`.
    for addresses in [format!("{observer};0.0.0.0:2281"), format!("2181;{observer}"), format!(";{observer}")] {
        let config = format!("server.1=zk1:1:2:participant;{voter}\nserver.2=zk2:1:2:observer;{addresses}");
        Zk::on(&voter).run_with_stdin("--auth digest:super:pw set /zookeeper/config -", config).ok();

        let report = Report::run(&Zk::on(format!("{voter},{observer}")), "");

        let text = report.finding_about("server-down", &observer)["text"].as_str().unwrap();
        assert!(text.ends_with("it is an observer, which does not vote"), "{addresses}: {text}");
    }
}

#[test]
fn without_tls_a_server_that_requires_it_is_not_contacted() {
    let (server, zk) = in_memory();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let secure = format!("tls://{}", listener.local_addr().unwrap());

    let report = Report::run(&zk, &format!("-s {},{secure}", server.connect_string()));

    assert_eq!(report.json["servers"][0]["noSession"], Value::Null);
    assert_eq!(report.json["servers"][1]["noSession"], "it requires TLS: add --tls or --tls-ca FILE");
    assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
}
