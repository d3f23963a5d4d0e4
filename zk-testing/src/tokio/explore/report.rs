//! Formats the report of a failed run of `explore`: its faults, the steps around them, the cause,
//! and how to repeat it.

use std::{error::Error, fmt, thread, time::Duration};

use super::run::{Difference, Run};
use crate::tokio::recording::{
    FailureCause, Fault, FaultPoint, Injection, LastingFault, PointKind, Step, Variant, count,
};

/// The variable that names the only run to make.
pub(super) const RUN_VARIABLE: &str = "ZK_EXPLORE";

/// The name of the run without faults.
const FAULT_FREE_RUN: &str = "none";

/// The likely causes of a run that is stuck without sending requests.
const STALL_CAUSES: &str = "usual causes:
- a loop that retries an error which returns at once, as that of an ended session or a lost lock does
- a deadline by std::time::Instant or SystemTime, which do not follow virtual time (use tokio::time)
- a task of spawn_blocking that waits for a client or a channel: virtual time stands still while it lives
- a task that blocks, as in thread::sleep or join, or loops with yield_now
- a test that only computes for long: Explorer::time_limit allows that";

const HOW_TO_CONNECT: &str = "only clients of the cluster meet faults: pass the program a client of cluster.connect(), \
    or its builder\nto cluster.connect_with(builder); zk_tokio::connect uses the real network, and cluster.reliable() \
    has no faults";

/// How many steps a report shows before and after each fault, and at the end.
const CONTEXT_STEPS: usize = 12;

/// A run of at most this many steps is shown in full.
const SHORT_RUN_STEPS: usize = 3 * CONTEXT_STEPS;

/// The maximum width of the description column. A longer description overflows it.
const MAX_DESCRIPTION_WIDTH: usize = 56;

/// Recipes put a unique id into node names, after this prefix. Reports show only its first
/// characters.
const ID_PREFIX: &str = "_c_";
const ID_BYTES: usize = 36;
const ID_SHOWN: usize = 4;

/// A run that has failed. `Display` and `Debug` print its report.
#[derive(Clone)]
pub struct Failure {
    name: String,
    report: String,
}

impl Failure {
    /// Returns the name of the run, such as `c1r3-lost`, for
    /// [`Explorer::only`](super::Explorer::only).
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn no_fault_targets() -> Self {
        let report =
            format!("no fault was injected, because the test has no request that can meet one\n{HOW_TO_CONNECT}");
        Self { name: FAULT_FREE_RUN.to_owned(), report }
    }

    pub(super) fn all_faults_disabled() -> Self {
        let report = "no fault was injected, because Explorer::without leaves out each one that this test can meet";
        Self { name: FAULT_FREE_RUN.to_owned(), report: report.to_owned() }
    }

    pub(super) fn process_without_client(process: &str) -> Self {
        let report = format!(
            "the process {process:?} is never crashed or paused, because it has started no client\n\
             call process.connect() or process.connect_with(builder) inside it: a captured client is not its own"
        );
        Self { name: FAULT_FREE_RUN.to_owned(), report }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

impl Error for Failure {}

/// A run and its place in the exploration.
pub(super) struct Report<'a> {
    pub(super) run: &'a Run,
    pub(super) number: usize,
    pub(super) planned_runs: usize,
    pub(super) shows_all_steps: bool,
}

impl Report<'_> {
    /// Reports a failed run. `difference` is where it deviated from its baseline, if it did.
    pub(super) fn failed(&self, cause: &FailureCause, difference: Option<&Difference>) -> Failure {
        let heading = format!("failed in run {} of {}", self.number, self.planned_runs);
        let mut lines = vec![match self.run.unreached_fault() {
            None => format!("{heading}: {}", self.faults()),
            Some(missed) => format!("{heading}, before its fault at {}", self.describe_point(missed.point)),
        }];
        lines.extend(self.steps());
        lines.extend(explain(cause).lines().map(|line| format!("  {line}")));
        lines.extend(self.hints(cause, difference));
        lines.push(self.rerun_hint());
        self.failure(&lines)
    }

    /// Returns hints about mistakes in the test itself that may explain the failure.
    fn hints(&self, cause: &FailureCause, difference: Option<&Difference>) -> Vec<String> {
        let mut lines = Vec::new();
        // If the test uses an ordinary client for its setup or checks, faults hit those requests
        // too. So an error in a run with faults may come from there, and not from the program under
        // test.
        let may_be_setup_error = matches!(cause, FailureCause::Error(_)) && !self.run.plan.injections.is_empty();
        if let Some(difference) = difference {
            lines.push("the run also differs from an earlier one before its fault, so it may not repeat:".to_owned());
            lines.extend(describe_difference(difference));
        } else if self.run.client_processes.is_empty() {
            lines.push(format!("no client has connected to the cluster\n{HOW_TO_CONNECT}"));
        } else if let Some(lasting) = self.fault_to_wait_out(cause) {
            lines.push(advise_waiting(lasting, self.run.elapsed));
        } else if may_be_setup_error {
            lines.push(
                "a client that only prepares or checks the test needs no faults: cluster.reliable().connect()"
                    .to_owned(),
            );
        }
        if self.suspects_outliving_task(cause) {
            lines.push("tasks of tokio::spawn do not stop with a process; those of process.spawn do".to_owned());
        }
        lines
    }

    /// Returns the fault from which a client had not yet recovered, if waiting might have helped.
    fn fault_to_wait_out(&self, cause: &FailureCause) -> Option<LastingFault> {
        match cause {
            // Waiting does not help a test that loops or is stuck.
            FailureCause::StepLimit(_) | FailureCause::Stalled(_) => None,
            FailureCause::Panic { .. } | FailureCause::Error(_) | FailureCause::TimeLimit(_) => {
                self.run.unrecovered_fault
            }
        }
    }

    /// Returns whether to suspect a `tokio::spawn` task that kept running although its simulated
    /// process was paused or had crashed.
    fn suspects_outliving_task(&self, cause: &FailureCause) -> bool {
        // If a client had not yet recovered from its fault, the likelier mistake is that the test
        // checked its result too early, so this hint is left out. The exception is a panic in a
        // spawned task: that task may have checked too early or outlived its process, so the report
        // gives both hints.
        let has_task_panicked = matches!(cause, FailureCause::Panic { is_in_task: true, .. });
        let has_probably_checked_too_early = self.fault_to_wait_out(cause).is_some() && !has_task_panicked;
        if has_probably_checked_too_early {
            return false;
        }
        self.run.plan.injections.iter().any(|injection| self.halts_process(injection))
    }

    fn halts_process(&self, injection: &Injection) -> bool {
        matches!(injection.fault, Fault::Paused | Fault::Crashed) && self.process_name(injection.point.client).is_some()
    }

    /// Reports a run that has sent nothing for `real_time`. `consequence` tells the user what the
    /// explorer does about it.
    pub(super) fn stalled(&self, real_time: Duration, consequence: &str) -> Failure {
        let mut lines = vec![format!("explore: the run {} seems stuck: {}", self.run.plan.name(), self.faults())];
        lines.extend(self.steps());
        // Show an earlier failure too. The stall itself is explained below.
        lines.extend(self.run.cause.iter().filter(|cause| !matches!(cause, FailureCause::Stalled(_))).map(explain));
        lines.extend([explain(&FailureCause::Stalled(real_time)), consequence.to_owned(), self.rerun_hint()]);
        self.failure(&lines)
    }

    fn rerun_hint(&self) -> String {
        // The test harness uses the test's name as the thread name.
        let test = thread::current().name().filter(|name| *name != "main").map(|name| format!(" {name}"));
        format!("to run only this one: {RUN_VARIABLE}={} cargo test{}", self.run.plan.name(), test.unwrap_or_default())
    }

    /// Reports a run that differed from its baseline before its fault.
    pub(super) fn differs(&self, difference: &Difference) -> Failure {
        // The baseline is this run without its last fault. A run has at most two faults, so the
        // baseline either has the first fault alone, or is the first run, which has none.
        let baseline =
            if self.run.plan.injections.len() > 1 { "the run with its first fault alone" } else { "the first run" };
        let mut lines = vec![format!(
            "run {} of {} differs from {baseline}, so the test is not repeatable",
            self.number, self.planned_runs
        )];
        lines.extend(describe_difference(difference));
        lines.extend(
            [
                "usual causes: random numbers, the system's clock, the order of a HashMap, select! without `biased;`,",
                "several receivers of tokio::sync::watch, threads, real IO, and state that outlives a run",
                "to go on although faults may miss their moments: Explorer::new().allow_differences()",
            ]
            .map(str::to_owned),
        );
        self.failure(&lines)
    }

    /// Reports a run that never reached the point of its planned fault.
    pub(super) fn missed(&self, missed: Injection) -> Failure {
        let name = self.run.plan.name();
        let point = missed.point;
        let mut lines = vec![format!("the run {name} did not meet its fault: this test has no {point} that it fits")];
        lines.extend(self.steps());
        lines.push(format!("a name fits one version of one test: explore it again, without {RUN_VARIABLE} or `only`"));
        self.failure(&lines)
    }

    pub(super) fn faults(&self) -> String {
        let faults =
            self.run.plan.injections.iter().map(|injection| injection.describe(&self.describe_point(injection.point)));
        faults.reduce(|earlier, fault| format!("{earlier}; then {fault}")).unwrap_or("without any fault".to_owned())
    }

    fn describe_point(&self, point: FaultPoint) -> String {
        format!("{point}{}", self.process_suffix(point.client))
    }

    /// Returns the name of a client's simulated process. Clients are numbered from 1.
    fn process_name(&self, client: usize) -> Option<&str> {
        self.run.client_processes.get(client.checked_sub(1)?)?.as_deref()
    }

    /// Returns ` (name)` for a client in a simulated process, and otherwise an empty string.
    fn process_suffix(&self, client: usize) -> String {
        self.process_name(client).map(|name| format!(" ({})", shorten_and_escape(name))).unwrap_or_default()
    }

    fn failure(&self, lines: &[String]) -> Failure {
        Failure { name: self.run.plan.name(), report: lines.join("\n") }
    }

    /// Returns a line for each step that is near a fault or the end.
    pub(super) fn steps(&self) -> Vec<String> {
        // Idle periods and first connects appear only if they have a fault.
        let is_routine = |step: &Step| matches!(step.kind(), Some(PointKind::Idle | PointKind::FirstConnect));
        let steps: Vec<&Step> =
            self.run.steps.iter().filter(|step| step.fault.is_some() || !is_routine(step)).collect();
        let mut shown: Vec<_> = steps.iter().copied().enumerate().collect();
        if !self.shows_all_steps && steps.len() > SHORT_RUN_STEPS {
            let faults = shown.iter().filter(|(_, step)| step.fault.is_some()).map(|(index, _)| *index);
            let faults_and_end: Vec<usize> = faults.chain([steps.len()]).collect();
            shown.retain(|(index, _)| faults_and_end.iter().any(|centre| centre.abs_diff(*index) <= CONTEXT_STEPS));
        }
        self.format_steps(&shown)
    }

    /// Formats steps in aligned columns, and marks the gaps between their indexes.
    fn format_steps(&self, shown: &[(usize, &Step)]) -> Vec<String> {
        let widths = shown.iter().map(|(_, step)| shorten_and_escape(&step.description.text).chars().count());
        let description_width = widths.filter(|width| *width <= MAX_DESCRIPTION_WIDTH).max().unwrap_or(0);
        let time_width = shown.last().map_or(0, |(_, step)| seconds(step.at).len());
        let client = |step: &Step| format!("client {}{}", step.client, self.process_suffix(step.client));
        let client_width = shown.iter().map(|(_, step)| client(step).chars().count()).max().unwrap_or(0);
        let mut lines = Vec::new();
        let mut first_unprinted = 0;
        for &(index, step) in shown {
            if index > first_unprinted {
                lines.push(format!("  … {} …", count(index - first_unprinted, "step", "steps")));
            }
            first_unprinted = index + 1;
            let mark = if step.fault.is_some() { '>' } else { ' ' };
            let time = seconds(step.at);
            let client = client(step);
            let description = shorten_and_escape(&step.description.text);
            let outcome = shorten_and_escape(&outcome(step));
            let line = format!(
                "{mark} {time:>time_width$} s  {client:client_width$}  {description:description_width$}   {outcome}"
            );
            lines.push(line.trim_end().to_owned());
        }
        lines
    }
}

/// Advises a test to wait longer, because it failed before its client had recovered from a fault.
/// The program under test may be correct.
///
/// All times count from the start of the run. The test failed at `now`.
fn advise_waiting(LastingFault { fault, ends, recovered_by }: LastingFault, now: Duration) -> String {
    let state = if now < ends {
        format!("while the fault still lasted, for up to {} s more", seconds(ends - now))
    } else {
        format!("only {} s after the fault had ended, so its client may not have recovered", seconds(now - ends))
    };
    // Rounded up to whole seconds.
    let wait = (recovered_by - now).as_secs() + 1;
    format!(
        "the test failed at {} s, {state}\n\
         if it only gave up or checked too early: add {wait} s to its timeout, or tokio::time::sleep(Duration::from_secs({wait}))\n\
         before its check; to leave this fault out: Explorer::new().without(Fault::{fault:?})",
        seconds(now)
    )
}

fn seconds(time: Duration) -> String {
    format!("{:.3}", time.as_secs_f64())
}

/// Returns the last column of a step's line: the server's reply, and the effect of its fault.
fn outcome(step: &Step) -> String {
    let Some(injection) = step.fault else { return step.outcome.clone() };
    let effect = match injection.fault {
        // The recorded outcome already describes these.
        Fault::Lost | Fault::Throttled => return step.outcome.clone(),
        Fault::Slow if injection.variant == Variant::AfterRequest => "the reply is delayed",
        // A delayed step still happens. Return early, so that the code below does not label it "not
        // applied" or "not delivered".
        Fault::Slow => return "delayed".to_owned(),
        Fault::LateWrite => return "held by a stalled server, connection cut".to_owned(),
        Fault::Cut => "connection cut",
        Fault::Expired => "cut off until the session has expired",
        Fault::Paused => "paused beyond the end of the session",
        Fault::Isolated => "isolated",
        Fault::LateCommit => "the next server applies it late",
        Fault::Lagging => "from a server that is behind",
        Fault::Leftover => "cut off; the session expires, but its nodes stay a while",
        Fault::Crashed => "the process crashes",
        Fault::Outage => "all clients are cut off for two session timeouts",
        Fault::Restored => "a backup is restored",
    };
    match injection.point.kind {
        PointKind::Request if injection.forwards_request() => format!("{}; {effect}", step.outcome),
        PointKind::Request => format!("not applied, {effect}"),
        // A paused client still gets the event later, so only other faults say "not delivered".
        PointKind::Event if injection.fault != Fault::Paused => format!("not delivered, {effect}"),
        PointKind::Event | PointKind::Idle | PointKind::FirstConnect => effect.to_owned(),
    }
}

/// Shortens the ids that recipes put into names, and escapes what a terminal would interpret.
fn shorten_and_escape(text: &str) -> String {
    let mut parts = text.split(ID_PREFIX);
    let mut short = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        short.push_str(ID_PREFIX);
        match part.split_at_checked(ID_BYTES) {
            Some((id, rest)) if id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-') => {
                short.extend([&id[..ID_SHOWN], "…", rest]);
            }
            Some(_) | None => short.push_str(part),
        }
    }
    short.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
}

fn describe_difference(difference: &Difference) -> [String; 3] {
    let text = |key: &Option<String>| key.as_deref().map_or_else(|| "there was none".to_owned(), shorten_and_escape);
    [
        format!("  {}", difference.point),
        format!("    before: {}", text(&difference.before)),
        format!("    now:    {}", text(&difference.now)),
    ]
}

fn explain(cause: &FailureCause) -> String {
    match cause {
        FailureCause::Panic { message, location, is_in_task } => {
            let message = compact_assert_eq(message).unwrap_or_else(|| message.clone());
            let actor = match is_in_task {
                true => "a spawned task panicked: ",
                false if message.starts_with("assertion") => "",
                false => "the test panicked: ",
            };
            format!("{actor}{message}{}", location.as_ref().map(|at| format!("\nat {at}")).unwrap_or_default())
        }
        FailureCause::Error(error) => format!("the test returned an error: {error}"),
        FailureCause::TimeLimit(limit) => format!(
            "the test did not end within {} s of virtual time: it waits for something that does not happen,\n\
             or needs a longer Explorer::time_limit\n\
             virtual time does not wait for a thread, real IO or std::time::Instant",
            limit.as_secs_f64()
        ),
        FailureCause::StepLimit(limit) => format!(
            "the test did not end within {limit} requests and events: a loop may retry or poll for ever, or until\n\
             a deadline by std::time::Instant (use tokio::time); Explorer::time_limit allows longer tests"
        ),
        FailureCause::Stalled(real) => {
            format!("the test did not end, and sent nothing in {} s of real time\n{STALL_CAUSES}", real.as_secs())
        }
    }
}

/// Puts the message of a failed `assert_eq!` on one line.
fn compact_assert_eq(message: &str) -> Option<String> {
    let (note, values) = message.strip_prefix("assertion `left == right` failed")?.split_once("\n  left: ")?;
    let (left, right) = values.split_once("\n right: ")?;
    Some(format!("assertion failed: left {left}, right {right}{note}"))
}
