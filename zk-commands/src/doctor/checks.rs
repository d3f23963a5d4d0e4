//! Finds problems in the reports of all servers. The checks do no IO.

use std::time::Duration;

use zk_proto::{Server, admin::Mode, client::Error, code::ErrorCode};

use super::{
    membership::{Members, Split},
    probe::{Clock, Latencies, ServerReport, SessionReport},
    short_duration::ShortDuration,
};

/// What the checks need to know about this client.
#[derive(Debug)]
pub(crate) struct ClientFacts {
    /// The requested session timeout.
    pub(crate) timeout: Duration,
    /// How long programs wait for a write that a stalled server may still deliver.
    pub(crate) late_write_wait: Duration,
    /// When this client's certificate expires, as Unix time.
    pub(crate) own_certificate_expiry: Option<Duration>,
    /// The present time, as Unix time.
    pub(crate) now: Duration,
}

/// A problem, or something worth knowing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) severity: Severity,
    /// A short, stable name for scripts.
    pub(crate) name: &'static str,
    pub(crate) server: Option<Server>,
    pub(crate) text: String,
    pub(crate) advice: &'static str,
}

/// The severity of a finding. The highest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// It affects programs now.
    Problem,
    /// It will affect programs later, or after another failure.
    Risk,
    /// It may be intended.
    Note,
}

/// The Java client sends this many heartbeats per session timeout. A reply that takes longer than
/// the interval between two heartbeats endangers the session.
const HEARTBEATS_PER_TIMEOUT: u32 = 3;
/// In the same network, servers answer a read in a tenth of this time.
const SLOW_READ: Duration = Duration::from_millis(100);
const SLOW_WRITE: Duration = Duration::from_secs(1);
const SLOW_CONNECT_STEP: Duration = Duration::from_secs(1);
/// From this lag behind the leader on, reads return noticeably old data.
const NOTICEABLE_LAG: Duration = Duration::from_millis(250);
const CLOCKS_APART_MS: i64 = 1_000;
const DAY: Duration = Duration::from_secs(86_400);
/// A certificate that expires within this time is a `Severity::Problem`.
const CERTIFICATE_URGENT: Duration = DAY.saturating_mul(7);
/// A certificate that expires within this time is a `Severity::Risk`.
const CERTIFICATE_SOON: Duration = DAY.saturating_mul(30);
/// The percentage of a limit at which it counts as nearly reached.
const NEAR_LIMIT_PERCENT: i64 = 80;
const LONG_PAUSE_MS: i64 = 1_000;

/// Returns all findings, the most severe first. `split` is set if the servers of the connect string
/// have turned out to belong to separate ensembles.
pub(crate) fn find_problems(reports: &[ServerReport], split: Option<&Split>, client: &ClientFacts) -> Vec<Finding> {
    let mut findings = Vec::from_iter(split.map(split_finding));
    check_servers_down(reports, &mut findings);
    check_read_only(reports, &mut findings);
    check_sync_limit(reports, client, &mut findings);
    for report in reports {
        if let Ok(session) = &report.session {
            check_session(report, session, client, &mut findings);
        }
        check_timings(report, &mut findings);
        check_limits(report, &mut findings);
        let expiry = report.certificate_expiry;
        findings.extend(expiry.and_then(|expiry| expiry_finding(Some(&report.server), expiry, client.now)));
        check_history(report, client, &mut findings);
    }
    findings.extend(client.own_certificate_expiry.and_then(|expiry| expiry_finding(None, expiry, client.now)));
    check_clocks(reports, &mut findings);
    check_differences(reports, &mut findings);
    check_connect_string(reports, &mut findings);
    // The sort is stable, so findings of the same severity keep the order above.
    findings.sort_by_key(|finding| finding.severity);
    findings
}

fn finding(
    severity: Severity,
    name: &'static str,
    server: Option<&Server>,
    text: impl Into<String>,
    advice: &'static str,
) -> Finding {
    Finding { severity, name, server: server.cloned(), text: text.into(), advice }
}

/// Reports servers that accept no session.
fn check_servers_down(reports: &[ServerReport], findings: &mut Vec<Finding>) {
    let serving = reports.iter().filter(|report| report.session.is_ok()).count();
    let members = Members::of(reports);
    let voting = || reports.iter().filter(|report| members.votes(report) == Some(true));
    // Take the number of voters from the ensemble's configuration, or else count the probed ones.
    let voters = members.voters().unwrap_or_else(|| voting().count());
    let voters_down = voting().filter(|report| report.session.is_err()).count();
    if serving == 0 && reports.len() > 1 {
        let text = format!("none of {} servers serves a session", reports.len());
        let advice = "start enough servers for a majority, and check whether they reach each other";
        findings.push(finding(Severity::Problem, "no-server", None, text, advice));
    }
    for report in reports {
        let Err(why) = &report.session else { continue };
        let consequence = match members.votes(report) {
            Some(false) => "; it is an observer, which does not vote",
            // A majority survives the loss of at most `(voters - 1) / 2` voters.
            Some(true) if voters > 2 && serving > 0 && voters_down >= (voters - 1) / 2 => {
                "; if another server fails, the ensemble stops"
            }
            _ => "",
        };
        let text = format!("serves no session: {why}{consequence}");
        let advice = "check whether it runs, listens on this address and reaches the other servers; see its log";
        findings.push(finding(Severity::Problem, "server-down", Some(&report.server), text, advice));
    }
}

fn check_read_only(reports: &[ServerReport], findings: &mut Vec<Finding>) {
    for report in reports {
        if report.session.as_ref().is_ok_and(|session| session.is_read_only) {
            let advice = "check whether a majority of the servers runs, and whether this one reaches them";
            findings.push(finding(
                Severity::Problem,
                "read-only",
                Some(&report.server),
                "has no connection to the quorum, and only serves reads",
                advice,
            ));
        }
    }
}

fn split_finding(Split { first, others }: &Split) -> Finding {
    let others = others.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let text = format!(
        "{first} is not in one ensemble with {others}: clients get other data, and other holders of locks, \
         depending on the server that they reach"
    );
    let advice =
        "list the servers of one ensemble only; if these should be one, each needs all `server.N` lines in zoo.cfg";
    finding(Severity::Problem, "separate-ensembles", None, text, advice)
}

/// Checks the granted session timeout, and the latencies of reads, syncs and writes.
fn check_session(report: &ServerReport, session: &SessionReport, client: &ClientFacts, findings: &mut Vec<Finding>) {
    check_granted_timeout(report, session, client, findings);
    check_read_latency(report, session, findings);
    if !session.is_read_only {
        check_lag(report, session, findings);
    }
    check_write_latency(report, session, findings);
}

fn check_granted_timeout(
    report: &ServerReport,
    session: &SessionReport,
    client: &ClientFacts,
    findings: &mut Vec<Finding>,
) {
    let server = Some(&report.server);
    if session.timeout.abs_diff(client.timeout) >= Duration::from_millis(1) {
        let bound = |name| {
            let ms = report.configuration.as_ref()?.number(name)?;
            Some(ShortDuration(Duration::from_millis(ms.try_into().ok()?)))
        };
        let bounds = match (bound("minSessionTimeout"), bound("maxSessionTimeout")) {
            (Some(min), Some(max)) => format!("; it allows {min} to {max}"),
            _ => String::new(),
        };
        let text = format!(
            "grants a session timeout of {} instead of the requested {}{bounds}",
            ShortDuration(session.timeout),
            ShortDuration(client.timeout)
        );
        let advice = "request a timeout that it allows, or change its minSessionTimeout and maxSessionTimeout";
        findings.push(finding(Severity::Problem, "session-timeout", server, text, advice));
    }
}

fn check_read_latency(report: &ServerReport, session: &SessionReport, findings: &mut Vec<Finding>) {
    let server = Some(&report.server);
    match &session.read {
        Ok(Latencies { longest, .. }) if *longest >= session.timeout / HEARTBEATS_PER_TIMEOUT => {
            let text = format!(
                "took {} for a read, with a session timeout of {}: sessions can expire",
                ShortDuration(*longest),
                ShortDuration(session.timeout)
            );
            findings.push(finding(Severity::Problem, "slow-server", server, text, SLOW_ADVICE));
        }
        Ok(Latencies { median, .. }) if *median >= SLOW_READ => {
            let text = format!("takes {} for a read", ShortDuration(*median));
            findings.push(finding(Severity::Risk, "slow-server", server, text, SLOW_ADVICE));
        }
        Ok(_) => {}
        Err(failure) => {
            let text = format!("fails to answer a read: {failure}");
            findings.push(finding(Severity::Problem, "slow-server", server, text, SLOW_ADVICE));
        }
    }
}

fn check_write_latency(report: &ServerReport, session: &SessionReport, findings: &mut Vec<Finding>) {
    let server = Some(&report.server);
    match &session.write {
        Some(Ok(Latencies { median, .. })) if *median >= SLOW_WRITE => {
            let text = format!("takes {} for a small write", ShortDuration(*median));
            let advice =
                "check the disks of the transaction logs (`dataLogDir`): each write waits for a majority of them";
            findings.push(finding(Severity::Risk, "slow-writes", server, text, advice));
        }
        Some(Err(failure)) => findings.push(failed_write(server, &failure.error, failure)),
        Some(Ok(_)) | None => {}
    }
}

const SLOW_ADVICE: &str = "check its load, its disk, its garbage collector and the network";

fn failed_write(server: Option<&Server>, error: &Error, failure: &dyn std::fmt::Display) -> Finding {
    match error {
        Error::NoChroot(_) => {
            let advice = "create the node at the end of the connect string";
            finding(Severity::Problem, "no-root", server, failure.to_string(), advice)
        }
        Error::Server(ErrorCode::NoAuth) => {
            let text = "could not measure a write: the credentials do not allow creating a node";
            finding(Severity::Note, "no-permission", server, text, "set credentials by ZK_AUTH, or use --no-write")
        }
        _ => {
            let text = format!("fails to apply a small write: {failure}");
            let advice = "check whether it reaches the leader, and check the disks of the transaction logs";
            finding(Severity::Problem, "slow-writes", server, text, advice)
        }
    }
}

/// A sync returns when the server has caught up with the leader, so its duration shows the lag.
fn check_lag(report: &ServerReport, session: &SessionReport, findings: &mut Vec<Finding>) {
    // A read's latency is subtracted, so that the network round trip does not count as lag.
    let read = session.read.as_ref().map_or(Duration::ZERO, |read| read.median);
    let text = match &session.sync {
        Ok(sync) => match sync.longest.saturating_sub(read) {
            lag if lag >= NOTICEABLE_LAG => {
                format!("lags behind the leader by {}: reads return old data", ShortDuration(lag))
            }
            _ => return,
        },
        Err(failure) => format!("does not catch up with the leader: {failure}"),
    };
    let advice = "check its load and the network between it and the leader; programs that need the latest \
                  data can call `sync` first";
    findings.push(finding(Severity::Problem, "lagging-server", Some(&report.server), text, advice));
}

fn check_timings(report: &ServerReport, findings: &mut Vec<Finding>) {
    let Some(timings) = &report.timings else { return };
    let mut check = |took: Duration, name, what, advice| {
        if took >= SLOW_CONNECT_STEP {
            let text = format!("takes {} for {what}", ShortDuration(took));
            findings.push(finding(Severity::Risk, name, Some(&report.server), text, advice));
        }
    };
    check(timings.lookup, "slow-lookup", "the lookup of its name", "check the name servers, or use addresses");
    check(timings.connect, "slow-connect", "a TCP connection", "check the network for lost packets");
    check(timings.tls.unwrap_or_default(), "slow-tls", "a TLS handshake", "check the load of the server");
    let connect_time = report.session.as_ref().map_or(Duration::ZERO, |session| session.connect_time);
    let handshake = connect_time.saturating_sub(timings.lookup + timings.connect + timings.tls.unwrap_or_default());
    check(
        handshake,
        "slow-session",
        "a new session",
        "check the disks of the transaction logs, and whether there are elections",
    );
}

fn check_limits(report: &ServerReport, findings: &mut Vec<Finding>) {
    let server = Some(&report.server);
    let is_near = |used: i64, max: i64| max > 0 && used.saturating_mul(100) >= max.saturating_mul(NEAR_LIMIT_PERCENT);
    let used = report.connections_from_here.and_then(|count| i64::try_from(count).ok());
    let max = report.configuration.as_ref().and_then(|configuration| configuration.number("maxClientCnxns"));
    if let (Some(used), Some(max)) = (used, max) {
        if is_near(used, max) {
            let text = format!("has {used} connections from this address and allows {max}");
            let advice = "share one client within each process, or raise maxClientCnxns";
            findings.push(finding(Severity::Risk, "connections-near-limit", server, text, advice));
        }
    }
    let Some(metrics) = &report.metrics else { return };
    let used = metrics.number("zk_open_file_descriptor_count");
    let max = metrics.number("zk_max_file_descriptor_count");
    if let (Some(used), Some(max)) = (used, max) {
        if is_near(used, max) {
            let text = format!("has {used} files and connections open, and the system allows {max}");
            let advice = "raise the server's limit of open files (`ulimit -n`, `LimitNOFILE`)";
            findings.push(finding(Severity::Risk, "files-near-limit", server, text, advice));
        }
    }
}

fn expiry_finding(server: Option<&Server>, expiry: Duration, now: Duration) -> Option<Finding> {
    let left = expiry.saturating_sub(now);
    let severity = match left {
        left if left < CERTIFICATE_URGENT => Severity::Problem,
        left if left < CERTIFICATE_SOON => Severity::Risk,
        _ => return None,
    };
    let days = left.as_secs() / DAY.as_secs();
    let whose =
        if server.is_some() { "has a certificate that expires" } else { "the certificate of this client expires" };
    let text = format!("{whose} in {days} days; after that, connections fail");
    Some(finding(
        severity,
        "certificate-ends",
        server,
        text,
        "renew it, and check why it was not renewed automatically",
    ))
}

/// Checks the longest election, disk write and JVM pause since the server started.
fn check_history(report: &ServerReport, client: &ClientFacts, findings: &mut Vec<Finding>) {
    let Some(metrics) = &report.metrics else { return };
    let server = Some(&report.server);
    let duration = |ms: i64| ShortDuration(Duration::from_millis(ms.try_into().unwrap_or_default()));
    let timeout_ms = i64::try_from(client.timeout.as_millis()).unwrap_or(i64::MAX);
    // The time from the loss of a leader until the next one served requests.
    if let Some(ms) = metrics.number("zk_max_leader_unavailable_time").filter(|ms| *ms >= timeout_ms) {
        let text = format!(
            "was once elected after {} without a leader, longer than the session timeout of {}: sessions outlast that, but \
             clients had no service, and holders of locks had to presume them lost",
            duration(ms),
            ShortDuration(client.timeout)
        );
        let advice =
            "unless this was the ensemble's first start, see the servers' logs for why the election took so long";
        findings.push(finding(Severity::Note, "long-election", server, text, advice));
    }
    let mut check_pause = |metric, name, what, advice| {
        if let Some(ms) = metrics.number(metric).filter(|ms| *ms >= LONG_PAUSE_MS) {
            findings.push(finding(Severity::Note, name, server, format!("once spent {} {what}", duration(ms)), advice));
        }
    };
    check_pause("zk_max_fsynctime", "slow-disk", "to write its transaction log", "put `dataLogDir` on its own disk");
    check_pause(
        "zk_max_jvm_pause_time_ms",
        "long-pause",
        "in a pause of its Java virtual machine",
        "check its heap and its garbage collector",
    );
}

/// Reports if a stalled follower could forward a write later than clients wait for it.
///
/// A leader drops such a follower after `syncLimit` ticks. It checks at least once per tick, so a
/// stall can last `syncLimit + 1` ticks.
fn check_sync_limit(reports: &[ServerReport], client: &ClientFacts, findings: &mut Vec<Finding>) {
    let longest_stall = |report: &ServerReport| {
        let number = |name| u64::try_from(report.configuration.as_ref()?.number(name)?).ok();
        Some(Duration::from_millis((number("syncLimit")? + 1).saturating_mul(number("tickTime")?)))
    };
    let Some(stall) = reports.iter().filter_map(longest_stall).max() else { return };
    if stall <= client.late_write_wait {
        return;
    }
    let text = format!(
        "by syncLimit, a stalled server can deliver a lost write {} late, but clients wait {} for it",
        ShortDuration(stall),
        ShortDuration(client.late_write_wait)
    );
    let advice = "raise `late_write_wait` in your programs to the longer time, and pass it here by --late-write-wait";
    findings.push(finding(Severity::Note, "long-sync-limit", None, text, advice));
}

/// Reports if the two clocks that are furthest apart, of the servers and this machine, differ by
/// too much. Each offset (`ahead_ms`) has a measurement error (`error_ms`), which is deducted.
fn check_clocks(reports: &[ServerReport], findings: &mut Vec<Finding>) {
    let of_server = |report: &ServerReport| Some((report.server.to_string(), report.clock?));
    let leader = |report: &ServerReport| Some(("the leader".to_string(), report.session.as_ref().ok()?.leader_clock?));
    let clocks = reports.iter().filter_map(of_server).chain(reports.iter().find_map(leader));
    let own = ("this machine".to_string(), Clock { ahead_ms: 0, error_ms: 0 });
    let clocks: Vec<_> = clocks.chain([own]).collect();
    let Some((earliest_name, earliest)) = clocks.iter().min_by_key(|(_, clock)| clock.ahead_ms) else { return };
    let Some((latest_name, latest)) = clocks.iter().max_by_key(|(_, clock)| clock.ahead_ms) else { return };
    let apart = latest.ahead_ms - earliest.ahead_ms;
    if apart - earliest.error_ms - latest.error_ms >= CLOCKS_APART_MS {
        let apart = ShortDuration(Duration::from_millis(apart.unsigned_abs()));
        let text = format!("the clock of {latest_name} is {apart} ahead of that of {earliest_name}");
        let advice = "synchronize all clocks by NTP: times of nodes, TTLs, time leases and logs depend on them";
        findings.push(finding(Severity::Risk, "clocks-differ", None, text, advice));
    }
}

/// Checks values that should be the same on all servers.
fn check_differences(reports: &[ServerReport], findings: &mut Vec<Finding>) {
    let version =
        |report: &ServerReport| Some(report.status.as_ref()?.version.split([' ', '-', ',']).next()?.to_string());
    if let Some(text) = difference(reports, "version", &version) {
        let advice = "finish the upgrade: features of the newer release only work with some servers";
        findings.push(finding(Severity::Note, "versions-differ", None, text, advice));
    }
    for name in ["minSessionTimeout", "maxSessionTimeout", "tickTime", "maxClientCnxns", "initLimit", "syncLimit"] {
        let value = |report: &ServerReport| Some(report.configuration.as_ref()?.get(name)?.to_string());
        if let Some(text) = difference(reports, name, &value) {
            let advice = "use the same configuration on all servers, so that clients get the same behaviour from each";
            findings.push(finding(Severity::Risk, "configurations-differ", None, text, advice));
        }
    }
}

/// Lists the values of all servers if they are not all the same.
fn difference(reports: &[ServerReport], what: &str, value: &dyn Fn(&ServerReport) -> Option<String>) -> Option<String> {
    let values: Vec<_> = reports.iter().filter_map(|report| Some((&report.server, value(report)?))).collect();
    let (_, first) = values.first()?;
    if values.iter().all(|(_, value)| value == first) {
        return None;
    }
    let values: Vec<_> = values.iter().map(|(server, value)| format!("{server} has {value}")).collect();
    Some(format!("the servers differ in {what}: {}", values.join(", ")))
}

/// Compares the connect string with the ensemble's configuration.
fn check_connect_string(reports: &[ServerReport], findings: &mut Vec<Finding>) {
    let is_single =
        |report: &ServerReport| report.status.as_ref().is_some_and(|status| status.mode == Some(Mode::Standalone));
    if reports.len() == 1 && is_single(&reports[0]) {
        let text = "is a single server: if it stops, the service stops";
        let advice = "run three servers, unless this is for development";
        findings.push(finding(Severity::Note, "single-server", Some(&reports[0].server), text, advice));
    }
    let Some(voters) = Members::of(reports).voters() else { return };
    // One name can resolve to the addresses of all servers.
    let addresses: usize =
        reports.iter().map(|report| report.timings.as_ref().map_or(1, |timings| timings.addresses)).sum();
    if addresses < voters {
        let severity = if addresses == 1 { Severity::Risk } else { Severity::Note };
        let text = format!(
            "{voters} servers vote, but the connect string only contains {addresses}: clients cannot use the others"
        );
        findings.push(finding(severity, "short-list", None, text, "list all servers in the connect string"));
    }
    if voters % 2 == 0 {
        let text = format!("{voters} servers vote, which tolerate no more failures than {}", voters - 1);
        findings.push(finding(Severity::Note, "even-number", None, text, "let an odd number of servers vote"));
    }
}
