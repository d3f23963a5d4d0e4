//! A chroot on a real server for each test, which its own clients and those of other libraries
//! share.

use std::{
    cell::RefCell,
    fmt::Debug,
    thread,
    time::{Duration, Instant},
};

use zk_blocking::Client;
use zk_testing::ensemble::{Proxy, shared};

use super::{
    languages::Library,
    peer::{Peer, TIMEOUT},
    polled_future::block_on,
};

/// The session timeout of our clients whose sessions must expire.
const SHORT_SESSION_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns a new context, and our client in it.
pub(crate) fn context_and_client() -> (TestContext, Client) {
    let context = TestContext::new();
    let client = context.client();
    (context, client)
}

/// Runs a test's cases in parallel, each in its own context and in a thread named after it.
pub(crate) fn run_in_parallel<C: Copy + Debug + Send>(cases: &[C], test: fn(C, TestContext, Client)) {
    thread::scope(|scope| {
        for &case in cases {
            let run = move || {
                let (context, client) = context_and_client();
                test(case, context, client);
            };
            thread::Builder::new().name(format!("{case:?}")).spawn_scoped(scope, run).unwrap();
        }
    });
}

/// A chroot on the shared server that belongs to one test. When it is dropped, it closes the
/// sessions of the test's peers.
pub(crate) struct TestContext {
    chroot: String,
    peers: RefCell<Vec<Peer>>,
}

impl TestContext {
    pub(crate) fn new() -> Self {
        Self { chroot: shared().chroot("peers").expect("the chroot can be created"), peers: RefCell::default() }
    }

    pub(crate) fn servers(&self) -> String {
        format!("{}{}", shared().connect_string(), self.chroot)
    }

    pub(crate) fn servers_through(&self, proxy: &Proxy) -> String {
        format!("{}{}", proxy.address(), self.chroot)
    }

    #[track_caller]
    pub(crate) fn client(&self) -> Client {
        zk_blocking::connect(&self.servers()).expect("the server is reachable")
    }

    /// Connects our client through a proxy that can cut it off from the server.
    #[track_caller]
    pub(crate) fn proxied_client(&self) -> ProxiedClient {
        let proxy = Proxy::start(shared().address()).expect("a port is free");
        let servers = self.servers_through(&proxy);
        let builder =
            zk_blocking::builder(&servers).expect("the connect string is valid").session_timeout(SHORT_SESSION_TIMEOUT);
        ProxiedClient { client: block_on(builder.connect()).expect("the server is reachable"), proxy }
    }

    /// Opens a session of another library.
    #[track_caller]
    pub(crate) fn peer(&self, library: Library) -> Peer {
        self.peer_at(library, &self.servers())
    }

    #[track_caller]
    pub(crate) fn peer_at(&self, library: Library, servers: &str) -> Peer {
        let peer = Peer::open(library, servers);
        self.peers.borrow_mut().push(peer.clone());
        peer
    }

    #[track_caller]
    pub(crate) fn curator(&self) -> Peer {
        self.peer(Library::Curator)
    }

    #[track_caller]
    pub(crate) fn kazoo(&self) -> Peer {
        self.peer(Library::Kazoo)
    }

    /// Opens a session in a process that may be killed.
    #[track_caller]
    pub(crate) fn killable_peer(&self, library: Library) -> Peer {
        Peer::open_in_own_process(library, &self.servers())
    }

    /// Waits until this many sessions watch the data of a node.
    #[track_caller]
    pub(crate) fn wait_for_watches(&self, path: &str, sessions: usize) {
        let path = format!("{}{path}", self.chroot);
        let deadline = Instant::now() + TIMEOUT;
        let watching = || {
            let watches = shared().four_letter("wchp").expect("the server answers");
            // Each path is followed by an indented line for each session.
            let of_path = watches.lines().skip_while(|line| *line != path).skip(1);
            of_path.take_while(|line| line.starts_with('\t')).count()
        };
        while watching() != sessions {
            assert!(Instant::now() < deadline, "timed out waiting for exactly {sessions} sessions to watch {path}");
        }
    }
}

impl Drop for TestContext {
    fn drop(&mut self) {
        for peer in self.peers.take() {
            // Do not wait for the answer. A peer that is still blocked in an earlier request closes
            // its session later, or ends with its process.
            _ = peer.start_request("session close");
        }
    }
}

/// Our client behind a proxy. Cutting it off has the same effect on the server as a crash of its
/// process.
pub(crate) struct ProxiedClient {
    pub(crate) client: Client,
    proxy: Proxy,
}

impl ProxiedClient {
    /// Cuts the client off for good. The server notices when the session expires.
    pub(crate) fn disconnect_permanently(&self) {
        self.proxy.refuse();
        self.proxy.cut();
    }
}
