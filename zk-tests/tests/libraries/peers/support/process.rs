//! A process of another library, its requests and answers.

use std::{
    collections::HashMap,
    io::{BufRead, BufReader, Read, Write},
    process::{Child, ChildStdin, Command, Stdio},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

/// How long a test waits for an event. Longer than any event takes.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// The number of error lines that a failure quotes.
const QUOTED_LINES: usize = 60;

/// A process that answers requests, each on a line that begins with its number. It does not outlive
/// the test process: it ends with its input.
#[derive(Debug)]
pub(crate) struct Process {
    name: &'static str,
    child: Mutex<Child>,
    input: Mutex<ChildStdin>,
    output: Arc<ProcessOutput>,
}

/// The output of the process that was read so far, and a signal for more.
#[derive(Debug, Default)]
struct ProcessOutput {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    last_number: u64,
    /// Answers that no caller has taken yet.
    answers: HashMap<u64, String>,
    error_lines: Vec<String>,
    /// The number of streams, of output and errors, that have ended.
    closed_streams: usize,
}

impl Process {
    pub(crate) fn start(name: &'static str, mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| {
            panic!("{name} cannot be started as {command:?}: {error}; run .ci/install foreign");
        });
        let output = Arc::new(ProcessOutput::default());
        let input = child.stdin.take().expect("the input is piped");
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        read_lines(&output, stdout.expect("the output is piped"), State::add_answer);
        read_lines(&output, stderr.expect("the errors are piped"), State::add_error_line);
        Self { name, child: Mutex::new(child), input: Mutex::new(input), output }
    }

    /// Sends a request, and returns its number.
    pub(crate) fn send(&self, request: &str) -> u64 {
        let number = {
            let mut state = self.output.lock();
            state.last_number += 1;
            state.last_number
        };
        let mut input = self.input.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = writeln!(input, "{number} {request}") {
            panic!("{} does not listen to `{request}`: {error}{}", self.name, self.error_lines());
        }
        number
    }

    /// Waits for the answer to a request, which is shown in failures.
    #[track_caller]
    pub(crate) fn answer(&self, number: u64, request: &str) -> String {
        match self.result(number, request) {
            Ok(words) => words,
            Err(why) => panic!("{} fails to `{request}`: {why}{}", self.name, self.error_lines()),
        }
    }

    /// Waits for the answer to a request. Fails with the reason that the process gives.
    #[track_caller]
    pub(crate) fn result(&self, number: u64, request: &str) -> Result<String, String> {
        let deadline = Instant::now() + TIMEOUT;
        let mut state = self.output.lock();
        let answer = loop {
            if let Some(answer) = state.answers.remove(&number) {
                break answer;
            }
            let rest = deadline.saturating_duration_since(Instant::now());
            let has_ended = state.closed_streams == 2;
            if has_ended || rest.is_zero() {
                let what = if has_ended { "has ended without an answer" } else { "does not answer" };
                drop(state);
                panic!("{} {what} to `{request}`{}", self.name, self.error_lines());
            }
            state = self.output.changed.wait_timeout(state, rest).unwrap_or_else(PoisonError::into_inner).0;
        };
        match answer.split_once(' ').unwrap_or((&answer, "")) {
            ("ok", words) => Ok(words.to_owned()),
            (_, why) => Err(why.to_owned()),
        }
    }

    /// Kills the process as a crash would, and waits until it is gone. The server gets no notice.
    pub(crate) fn kill(&self) {
        let mut child = self.child.lock().unwrap_or_else(PoisonError::into_inner);
        // The process may have ended already.
        _ = child.kill();
        _ = child.wait();
    }

    fn error_lines(&self) -> String {
        let state = self.output.lock();
        let start = state.error_lines.len().saturating_sub(QUOTED_LINES);
        match state.error_lines.len() {
            0 => String::new(),
            _ => format!("; its errors end with:\n{}", state.error_lines[start..].join("\n")),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

impl ProcessOutput {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn add_answer(&mut self, line: String) {
        let answer = line.split_once(' ').and_then(|(number, answer)| Some((number.parse().ok()?, answer)));
        match answer {
            Some((number, answer)) => _ = self.answers.insert(number, answer.to_owned()),
            None => self.error_lines.push(format!("not an answer: {line}")),
        }
    }

    fn add_error_line(&mut self, line: String) {
        self.error_lines.push(line);
    }
}

/// Reads lines until the end, in a thread of its own.
fn read_lines(output: &Arc<ProcessOutput>, from: impl Read + Send + 'static, line: fn(&mut State, String)) {
    let output = Arc::clone(output);
    thread::spawn(move || {
        for text in BufReader::new(from).lines().map_while(Result::ok) {
            line(&mut output.lock(), text);
            output.changed.notify_all();
        }
        output.lock().closed_streams += 1;
        output.changed.notify_all();
    });
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    fn shell(script: &str) -> Process {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Process::start("a shell", command)
    }

    fn failure(process: &Process) -> String {
        let number = process.send("work");
        let panic = catch_unwind(AssertUnwindSafe(|| process.answer(number, "work"))).expect_err("it fails");
        *panic.downcast::<String>().expect("it says why")
    }

    #[test]
    fn a_process_that_dies_is_quoted() {
        let process = shell("read line; echo 'out of paper' >&2; exit 1");
        assert_eq!(
            failure(&process),
            "a shell has ended without an answer to `work`; its errors end with:\nout of paper"
        );
    }

    #[test]
    fn a_process_that_fails_says_why() {
        let process = shell("read number rest; echo $number failed $rest is too hard; cat");
        assert_eq!(failure(&process), "a shell fails to `work`: work is too hard");
    }
}
