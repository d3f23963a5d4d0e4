//! A session of another library.

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use super::{languages::Library, process::Process};

static PEERS: AtomicUsize = AtomicUsize::new(0);

/// A client of another library, with a session of its own. It handles one request at a time.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    worker: String,
    process: PeerProcess,
}

/// The process that a peer runs in.
#[derive(Clone, Debug)]
enum PeerProcess {
    Shared(&'static Process),
    Own(Arc<Process>),
}

impl Deref for PeerProcess {
    type Target = Process;

    fn deref(&self) -> &Process {
        match self {
            Self::Shared(process) => process,
            Self::Own(process) => process,
        }
    }
}

/// Session timeouts: of peers that keep their session, and of those that lose it.
const LONG_MS: u32 = 30_000;
const SHORT_MS: u32 = 3_000;

impl Peer {
    /// Opens a session in the process that all tests share.
    #[track_caller]
    pub(crate) fn open(library: Library, servers: &str) -> Self {
        Self::open_with_timeout(PeerProcess::Shared(library.shared()), servers, LONG_MS)
    }

    /// Opens a session with a short timeout, in a process that may be killed.
    #[track_caller]
    pub(crate) fn open_in_own_process(library: Library, servers: &str) -> Self {
        Self::open_with_timeout(PeerProcess::Own(Arc::new(library.start())), servers, SHORT_MS)
    }

    #[track_caller]
    fn open_with_timeout(process: PeerProcess, servers: &str, timeout_ms: u32) -> Self {
        let peer = Self { worker: format!("w{}", PEERS.fetch_add(1, Ordering::Relaxed)), process };
        peer.request(&format!("session open {servers} {timeout_ms}"));
        peer
    }

    /// Sends a request, and waits for the answer.
    #[track_caller]
    pub(crate) fn request(&self, request: &str) -> String {
        self.start_request(request).answer()
    }

    /// Sends a request that may take long.
    pub(crate) fn start_request(&self, request: &str) -> PeerRequest {
        let number = self.process.send(&format!("{} {request}", self.worker));
        PeerRequest { process: self.process.clone(), number, request: request.to_owned() }
    }

    /// Kills the process, with all peers in it. The server notices when their sessions expire.
    pub(crate) fn kill(self) {
        match &self.process {
            PeerProcess::Own(process) => process.kill(),
            PeerProcess::Shared(_) => panic!("other peers run in that process"),
        }
    }
}

/// A request that a peer was sent.
#[derive(Debug)]
#[must_use]
pub(crate) struct PeerRequest {
    process: PeerProcess,
    number: u64,
    request: String,
}

impl PeerRequest {
    /// Waits until the peer has answered, or waits for an event. Returns whether it waits.
    #[track_caller]
    pub(crate) fn is_waiting(&self) -> bool {
        let number = self.process.send(&format!("? {}", self.number));
        let state = self.process.answer(number, &format!("? {}", self.request));
        state == "waiting"
    }

    /// Waits until the peer waits for an event. Panics if it answers instead.
    #[track_caller]
    pub(crate) fn assert_waiting(&self) {
        if !self.is_waiting() {
            let answer = self.process.result(self.number, &self.request);
            panic!("`{}` does not wait: {answer:?}", self.request);
        }
    }

    /// Waits for the answer.
    #[track_caller]
    pub(crate) fn answer(self) -> String {
        self.process.answer(self.number, &self.request)
    }

    /// Waits for the answer that the request failed, and returns the reason.
    #[track_caller]
    pub(crate) fn failure(self) -> String {
        match self.process.result(self.number, &self.request) {
            Ok(words) => panic!("`{}` succeeds: {words}", self.request),
            Err(why) => why,
        }
    }
}
