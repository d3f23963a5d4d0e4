//! [`Cluster`], an in-memory server inside a tokio runtime.
//!
//! It puts tokio's clock and wakers around the [`Network`](crate::network::Network):
//!
//! * [`state`] owns the network, and a [`link`] for each connection.
//! * [`io`] connects a client's driver to it.
//! * [`tap`] records the frames of a link under `explore`, and injects faults.
//! * [`backups`] keeps the states to which a fault can restore the server.
//! * [`process`] groups clients and tasks, so that a fault can pause or crash them together.

mod backups;
mod io;
mod link;
mod process;
mod state;
mod tap;

use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::runtime::Handle;
use zk_proto::client::{Builder, Client, Driver, Error, Runtime};

use self::state::{ClusterState, Shared};
use super::recording::Recording;
use crate::{
    Rng,
    server::{Options, Order, Server},
    test_server::{self, hooks::hooks},
};

/// An in-memory ZooKeeper server inside the runtime of a test. See the [module](super).
///
/// It has the methods of [`TestServer`](crate::TestServer) to inspect nodes and to cause faults.
/// Clones are handles of the same server, which runs as long as a handle or a client exists. A
/// read shows all earlier writes of all clients, unless `explore` injects a fault.
///
/// Requests normally take no virtual time. So that a loop of requests cannot stop the clock, each
/// reply takes a millisecond once a client has sent 100 in a row. Under `explore`, the delay rises
/// to 50 ms if those 100 only repeated the same few requests. That keeps runs short when a client
/// polls throughout a long fault.
///
/// The real time that a test takes depends on its requests, not on the virtual time that passes,
/// because idle clients send nothing:
///
/// * Their heartbeats are counted, but not sent. That changes neither `valid_until` nor the time of
///   an expiry.
/// * Recipes normally poll their nodes, in case an ACL makes the server withhold a watch event.
///   Here that polling starts only once an ACL denies a read.
/// * The periodic `sync` of a lock holder starts only then, too. So tests show neither its cost,
///   nor guards that are lost because it fails, and `valid_until` advances every quarter of the
///   session timeout instead of every eighth. `TestServer` and the simulator do not suppress it.
#[derive(Clone)]
pub struct Cluster {
    shared: Arc<Shared>,
    runtime: Handle,
    /// Whether the clients of this handle are exempt from the faults of `explore`.
    is_fault_exempt: bool,
    /// The process to which the clients and tasks of this handle belong.
    process: Option<Arc<process::Lifecycle>>,
}

impl Cluster {
    /// Starts a server with the [default settings](Options).
    ///
    /// If a test calls this under [`explore`](super::explore()), the new cluster gets injected
    /// faults too. Like the cluster that `explore` passes to the test, it then has the stricter
    /// defaults of a real server: a tick of 2 s, session timeouts of 4 to 40 s, and no TTL nodes.
    /// Empty containers are still deleted within seconds, not after a minute.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime with a timer.
    #[track_caller]
    pub fn new() -> Self {
        let mut options = Options::default();
        if is_explored() {
            options.tick_time = Duration::from_secs(2);
            // `None` means twenty ticks.
            options.max_session_timeout = None;
            options.extended_types = false;
        }
        unsort_if_explored(&mut options);
        Self::serve(Server::new(options, 0))
    }

    /// Starts a server with the settings of [`TestServer::builder`](crate::TestServer::builder),
    /// such as a release to imitate or a snapshot to begin with. Address and TLS do not apply.
    /// Unlike `new`, this does not switch to a real server's defaults under `explore`.
    ///
    /// # Errors
    ///
    /// When the snapshot cannot be read or is damaged.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime with a timer.
    #[track_caller]
    pub fn from_builder(builder: test_server::Builder) -> std::io::Result<Self> {
        Ok(Self::serve(builder.options(unsort_if_explored).server()?))
    }

    #[track_caller]
    fn serve(mut server: Server) -> Self {
        let Ok(runtime) = Handle::try_current() else {
            panic!("a Cluster needs a tokio runtime: make it in a #[tokio::test(start_paused = true)]");
        };
        let recording = Recording::current();
        if recording.is_some() {
            // Faults that imitate a lagging follower need the recent transactions.
            server.keep_history();
        }
        Self { shared: Shared::start(server, recording), runtime, is_fault_exempt: false, process: None }
    }

    /// Connects a client with default options, as `zk_tokio::connect` does.
    ///
    /// # Errors
    ///
    /// When there is no session within 30 s, for instance because the server is paused.
    pub async fn connect(&self) -> Result<Client, Error> {
        self.connect_with(Builder::new("cluster")?).await
    }

    /// Connects a client with the options and the chroot of a builder. Every server that the
    /// builder names leads to this cluster, without a lookup or a socket.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = zk_testing::tokio::Cluster::new();
    /// let builder = zk_tokio::builder("zk1,zk2,zk3/app")?.session_timeout(Duration::from_secs(6));
    /// let client = cluster.connect_with(builder.clone()).await?;
    ///
    /// // A cluster is also a runtime for the builder.
    /// let lazy = builder.with_runtime(cluster.clone()).connect_lazy();
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Those of [`Builder::connect`]. A client that uses TLS gets no session.
    pub async fn connect_with<R>(&self, builder: Builder<R>) -> Result<Client, Error> {
        builder.with_runtime(self.clone()).connect().await
    }

    /// Returns a handle whose clients get no faults from [`explore`](super::explore()). Use them to
    /// prepare a test and to check its result: `cluster.reliable().connect()`. Only a
    /// [restore](super::Fault::Restored) reaches them too, and it keeps their writes.
    #[must_use]
    pub fn reliable(&self) -> Self {
        Self { is_fault_exempt: true, ..self.clone() }
    }

    /// Runs `action` on the server, and then sends the effects to the connections. The methods that
    /// `hooks!` adds below are built on this.
    fn with_state<T>(&self, action: impl FnOnce(&mut ClusterState) -> T) -> T {
        // Another thread would read the system's clock instead of the runtime's.
        let _clock = self.runtime.enter();
        let mut state = self.shared.lock();
        let now = state.now();
        // Stop skipping the heartbeats of idle clients. Skipping assumes that the server would
        // answer them, which `action` may change.
        state.resume_all_heartbeats(now);
        state.handle_server_timeouts(now);
        let outcome = action(&mut state);
        state.finish_turn(now);
        outcome
    }
}

// Adds the fault injection and inspection methods that `TestServer` has too.
hooks!(Cluster);

/// Returns whether this thread runs a test under `explore`.
fn is_explored() -> bool {
    Recording::current().is_some()
}

/// Under `explore`, makes the server return children unsorted, as real servers do: they use the
/// order of a hash table.
fn unsort_if_explored(options: &mut Options) {
    if is_explored() && options.order == Order::Sorted {
        options.order = Order::Unsorted;
    }
}

impl Default for Cluster {
    fn default() -> Self {
        Self::new()
    }
}

impl Runtime for Cluster {
    /// Differs for each client, and is the same in each run of a test.
    fn seed(&self) -> [u8; 32] {
        Rng::new(self.shared.lock().take_seed()).seed()
    }

    fn start(&self, mut driver: Driver) {
        let lifecycle = self.lifecycle().unwrap_or_default();
        // The threads of `run_blocking` run only in turns with a task, which pauses and ends with
        // the client's process.
        let (runtime, process) = (self.runtime.clone(), lifecycle.clone());
        driver.set_turn_spawner(move |turns| {
            let process = process.clone();
            runtime.spawn(async move { process.run_while_alive(turns, Duration::ZERO).await });
        });
        // `idling` returns the test hooks that control the client's periodic requests.
        let number = self.shared.lock().add_client(driver.idling(), lifecycle.name.clone());
        let fault_state = Mutex::default();
        let peer = link::Peer {
            number,
            is_fault_exempt: self.is_fault_exempt,
            hooks: driver.idling(),
            lifecycle,
            fault_state,
        };
        self.runtime.spawn(io::drive(driver, self.shared.clone(), Arc::new(peer)));
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").finish_non_exhaustive()
    }
}
