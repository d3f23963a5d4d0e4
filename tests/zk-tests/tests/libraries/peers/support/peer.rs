//! A peer, and the child process that it runs in.
//!
//! The test talks to the process in lines, over stdin and stdout. `7 w3 lock acquire /a` is request
//! 7, for the peer with worker number 3. The answer is `7 ok TEXT`; any other word than `ok` means
//! a failure. `8 ? 7` asks whether request 7 is blocked, waiting for a ZooKeeper event.

use std::{
    collections::HashMap,
    io::{BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
        mpsc::{self, Receiver, Sender},
    },
    thread,
    time::Duration,
};

use super::languages::Library;
use crate::foreign::script::HANG_TIMEOUT;

/// How long a test waits for an answer or an event, once its peers have connected.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// The number of error lines that a failure quotes.
const QUOTED_LINES: usize = 60;

/// The next number of a peer or a request.
static NEXT_NUMBER: AtomicUsize = AtomicUsize::new(1);

/// A child process that runs peers. It exits when its stdin closes, so it does not outlive the test
/// process.
pub(crate) struct Process {
    child: Mutex<Child>,
    /// Where the answers go, by the numbers of their requests.
    waiting: Arc<Mutex<HashMap<String, Sender<String>>>>,
    error_lines: Arc<Mutex<Vec<String>>>,
}

impl Process {
    pub(crate) fn start(command: &mut Command) -> Arc<Self> {
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.unwrap_or_else(|error| panic!("{command:?}: {error}; run .ci/install foreign"));
        let answers = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
        let errors = BufReader::new(child.stderr.take().unwrap()).lines().map_while(Result::ok);
        let process = Self { child: Mutex::new(child), waiting: Arc::default(), error_lines: Arc::default() };
        let waiting = process.waiting.clone();
        let error_lines = process.error_lines.clone();
        let stderr_reader = thread::spawn(move || errors.for_each(|line| error_lines.lock().unwrap().push(line)));
        thread::spawn(move || {
            for line in answers {
                let (number, answer) = line.split_once(' ').unwrap_or_default();
                match waiting.lock().unwrap().remove(number) {
                    Some(sender) => _ = sender.send(answer.to_owned()),
                    None => eprintln!("not an answer: {line}"),
                }
            }
            // The process has ended. Dropping the senders fails the pending requests. Read all of
            // stderr first, because those failures quote it.
            _ = stderr_reader.join();
            waiting.lock().unwrap().clear();
        });
        Arc::new(process)
    }

    fn send(self: &Arc<Self>, request: String) -> PeerRequest {
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = mpsc::channel();
        self.waiting.lock().unwrap().insert(number.to_string(), sender);
        if let Some(input) = &mut self.child.lock().unwrap().stdin {
            // The caller notices a failure by the missing answer.
            _ = writeln!(input, "{number} {request}");
        }
        PeerRequest { process: self.clone(), number, request, answer, timeout: TIMEOUT }
    }

    fn kill(&self) {
        let mut child = self.child.lock().unwrap();
        // The process may have ended already.
        _ = child.kill();
        _ = child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A client of another library, with a session of its own. It handles one request at a time.
#[derive(Clone)]
pub(crate) struct Peer {
    /// Identifies this peer within its process.
    worker: usize,
    process: Arc<Process>,
}

/// The session timeout of peers that keep their session.
const SESSION_TIMEOUT_MS: u32 = 30_000;
/// The session timeout of peers that a test kills, so that their sessions expire soon.
const SHORT_SESSION_TIMEOUT_MS: u32 = 3_000;

impl Peer {
    /// Opens a session in the process that all tests share.
    #[track_caller]
    pub(crate) fn open(library: Library, servers: &str) -> Self {
        Self::open_with_timeout(library.shared().clone(), servers, SESSION_TIMEOUT_MS)
    }

    /// Opens a session with a short timeout, in a process that may be killed.
    #[track_caller]
    pub(crate) fn open_in_own_process(library: Library, servers: &str) -> Self {
        Self::open_with_timeout(library.start(), servers, SHORT_SESSION_TIMEOUT_MS)
    }

    #[track_caller]
    fn open_with_timeout(process: Arc<Process>, servers: &str, timeout_ms: u32) -> Self {
        let peer = Self { worker: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed), process };
        let mut open = peer.start_request(&format!("session open {servers} {timeout_ms}"));
        // The process may still be starting.
        open.timeout = HANG_TIMEOUT;
        open.answer();
        peer
    }

    /// Sends a request, and waits for the answer.
    #[track_caller]
    pub(crate) fn request(&self, request: &str) -> String {
        self.start_request(request).answer()
    }

    /// Sends a request without waiting for the answer.
    pub(crate) fn start_request(&self, request: &str) -> PeerRequest {
        self.process.send(format!("w{} {request}", self.worker))
    }

    /// Kills the process, with all peers in it. The server notices when their sessions expire.
    pub(crate) fn kill(self) {
        self.process.kill();
    }
}

/// A request that has been sent to a peer, and whose answer can be awaited.
#[must_use]
pub(crate) struct PeerRequest {
    process: Arc<Process>,
    number: usize,
    request: String,
    answer: Receiver<String>,
    timeout: Duration,
}

impl PeerRequest {
    /// Returns `true` once the request is blocked on a ZooKeeper event, or `false` once it has an
    /// answer.
    #[track_caller]
    pub(crate) fn is_waiting(&self) -> bool {
        self.process.send(format!("? {}", self.number)).answer() == "waiting"
    }

    /// Asserts that the request blocks on a ZooKeeper event instead of getting an answer.
    #[track_caller]
    pub(crate) fn assert_waiting(&self) {
        assert!(self.is_waiting(), "`{}` does not wait: {:?}", self.request, self.result());
    }

    #[track_caller]
    pub(crate) fn answer(self) -> String {
        let why = match self.result() {
            Ok(words) => return words,
            Err(why) => why,
        };
        let lines = self.process.error_lines.lock().unwrap().clone();
        panic!("`{}` fails: {why}\n{}", self.request, lines[lines.len().saturating_sub(QUOTED_LINES)..].join("\n"))
    }

    /// Waits for the answer, or for the reason why the request has failed.
    pub(crate) fn result(&self) -> Result<String, String> {
        let answer = self.answer.recv_timeout(self.timeout).map_err(|error| format!("no answer: {error}"))?;
        match answer.split_once(' ').unwrap_or((&answer, "")) {
            ("ok", words) => Ok(words.to_owned()),
            (_, why) => Err(why.to_owned()),
        }
    }
}
