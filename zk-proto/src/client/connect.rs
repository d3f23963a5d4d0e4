//! The builder that makes a client from a connect string or a configuration.

use core::{
    future::poll_fn,
    pin::pin,
    task::{Context, Poll},
    time::Duration,
};
use std::sync::Arc;

use super::{
    Client, ConnectFailure, Driver, Error, OnExpiry, Runtime,
    state::{
        ClientState, Session,
        shared::{RefKind, SessionRef, Shared},
    },
};
use crate::{
    AuthInfo, Backoff, Config, ConnectString, ConnectStringError, Limits, Preference, Server, SessionTicket,
    acl::DefaultAcl,
    record::Acl,
    sasl,
    session::{LossCause, State},
};
#[cfg(feature = "tls")]
use crate::{
    Security,
    tls::{self, Tls},
};

/// Configures a client.
///
/// To make many similar clients, clone one builder: the clients share its configuration, which
/// saves half a kilobyte each.
///
/// An adapter returns a builder that knows its [`Runtime`] and ends in [`connect`](Self::connect).
/// Without a runtime, call [`build`](Self::build).
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `connect`"]
pub struct Builder<R = ()> {
    runtime: R,
    /// How to start the driver, if it gets a thread of its own.
    pub(crate) start: Option<fn(&R, Driver)>,
    options: ClientOptions,
}

/// The chosen options.
#[derive(Clone, Debug)]
struct ClientOptions {
    /// Shared by all clients that are made from clones of a builder.
    config: Arc<Config>,
    connect_timeout: Duration,
    fails_fast: bool,
    request_timeout: Option<Duration>,
    on_expiry: OnExpiry,
    watcher_queue: usize,
    seed: Option<[u8; 32]>,
    #[cfg(feature = "tls")]
    tls: Option<Tls>,
}

#[cfg(feature = "tls")]
impl ClientOptions {
    /// Returns the failure if no server can be dialled, because all of them require TLS and the
    /// client has no TLS configuration.
    fn cannot_connect(&self) -> Option<ConnectFailure> {
        let servers = &self.config.servers;
        if self.tls.is_some() || servers.iter().any(|server| server.security != Security::Tls) {
            return None;
        }
        let cause = |server: &Server| (server.clone(), Some(tls::NOT_CONFIGURED.to_string()));
        let servers = servers.iter().map(cause).collect();
        Some(ConnectFailure { waited: Duration::ZERO, servers, cause: None, is_certain: false })
    }
}

impl Builder {
    /// Starts with the servers and chroot of a connect string, `host:port,host:port/chroot`, and
    /// defaults for everything else.
    ///
    /// # Errors
    ///
    /// When the text is not a valid [`ConnectString`].
    pub fn new(servers: &str) -> Result<Self, ConnectStringError> {
        Ok(Self::from_config(servers.parse::<ConnectString>()?.into()))
    }

    /// Starts with a configuration.
    pub fn from_config(config: Config) -> Self {
        let options = ClientOptions {
            config: Arc::new(config),
            connect_timeout: Duration::from_secs(30),
            fails_fast: false,
            request_timeout: None,
            on_expiry: OnExpiry::default(),
            watcher_queue: 1024,
            seed: None,
            #[cfg(feature = "tls")]
            tls: None,
        };
        Self { runtime: (), start: None, options }
    }
}

impl<R> Builder<R> {
    fn config(&mut self) -> &mut Config {
        Arc::make_mut(&mut self.options.config)
    }

    /// Sets the session timeout to ask the server for. Default 10 s. See
    /// [`Config::session_timeout`].
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.config().session_timeout = timeout;
        self
    }

    /// Sets how long [`connect`](Self::connect) may take. Default 30 s. One silent server can use
    /// up a quarter of the session timeout, so raise this with a long session timeout.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.options.connect_timeout = timeout;
        self
    }

    /// Makes [`connect`](Self::connect) fail after the first round over the servers, instead of
    /// retrying until the [`connect_timeout`](Self::connect_timeout). For tools and tests.
    ///
    /// A server that does not answer takes one [`link_timeout`](Self::link_timeout). The option has
    /// no effect on [`connect_lazy`](Self::connect_lazy), or on a client that has connected.
    pub fn fail_fast(mut self) -> Self {
        self.options.fails_fast = true;
        self
    }

    /// Sets the time limit of every call that has no [`timeout`](super::Call::timeout) of its own.
    /// Default: none, so calls wait through any outage.
    ///
    /// A call of a recipe fails with [`Error::TimedOut`] when it has taken this long as a whole,
    /// with these exceptions:
    ///
    /// * For `update`, `transact`, and the writes of numbers, values, maps and releases, it is the
    ///   deadline of a `RetryPolicy` that has none. The outcome is then `GaveUp` or `Unknown`.
    /// * It limits each request of `TreeWalk`, `BulkWrites` and `delete_recursive`, and a guard's
    ///   `transaction`.
    /// * A `put` or `try_take` whose write is in flight returns `Unknown`.
    /// * After a release has timed out, the client deletes the node in the background.
    /// * Calls that wait for other clients or for a background task have no limit, such as
    ///   `acquire`, `take`, `gained`, `synced` and `changed`. Use their `_timeout` forms, or
    ///   [`Client::timeout`].
    ///
    /// Credentials cannot be withdrawn, so [`add_auth`](Client::add_auth) has no limit either.
    pub fn request_timeout(mut self, limit: Duration) -> Self {
        self.options.request_timeout = Some(limit);
        self
    }

    /// Sets the access control list of every node that the client creates without a list of its
    /// own: in calls, transactions, bulk writes and recipes, missing parents included. Default:
    /// every client may do everything.
    ///
    /// The client uses the list as it is, so it must let the client create children. The server
    /// refuses each create with [`InvalidAcl`](crate::code::ErrorCode::InvalidAcl) if the list is
    /// empty, or names the [creator](Acl::creator) and the client has not authenticated.
    ///
    /// ```
    /// # use zk_proto::{AuthInfo, client::Builder, record::Acl};
    /// # fn example() -> Result<(), zk_proto::ConnectStringError> {
    /// let builder = Builder::new("zk1:2181")?
    ///     .auth(AuthInfo::digest("billing", "secret"))
    ///     .default_acl(&Acl::creator_all())
    ///     // Other teams register their services there, too.
    ///     .default_acl_by_path(|path| (path == "/services").then(Acl::open));
    /// # _ = builder;
    /// # Ok(())
    /// # }
    /// ```
    pub fn default_acl(mut self, acl: &[Acl]) -> Self {
        self.default_acl_mut().list = Some(acl.into());
        self
    }

    /// Chooses the default access control list by a node's path. Where the function returns `None`,
    /// the [`default_acl`](Self::default_acl) applies. A list that it returns for a missing parent
    /// also overrides the list of a recipe.
    ///
    /// The path is the server's: it includes the chroot. That of a sequential node lacks the
    /// number. The function may be called several times for one node, and while the client's lock
    /// is held, so it must not use the client.
    pub fn default_acl_by_path(mut self, choose: impl Fn(&str) -> Option<Vec<Acl>> + Send + Sync + 'static) -> Self {
        self.default_acl_mut().by_path = Some(Arc::new(choose));
        self
    }

    fn default_acl_mut(&mut self) -> &mut DefaultAcl {
        Arc::make_mut(self.config().default_acl.get_or_insert_default())
    }

    /// Sets how long one attempt to connect to one server may take. See [`Config::link_timeout`]
    /// for the default.
    pub fn link_timeout(mut self, timeout: Duration) -> Self {
        self.config().link_timeout = Some(timeout);
        self
    }

    /// Sets how long closing the session may take, and before that the background tasks. By
    /// default 2 s, and [longer](Config::close_timeout) while it is connected and has writes.
    pub fn close_timeout(mut self, timeout: Duration) -> Self {
        self.config().close_timeout = timeout;
        self
    }

    /// Prefers the servers for which the function returns true, such as those nearby, and comes
    /// back to them after it had to use another one, unless the session is local to that. See
    /// [`Config::preferred`].
    ///
    /// ```
    /// # use zk_proto::client::Builder;
    /// # fn example() -> Result<(), zk_proto::ConnectStringError> {
    /// let builder = Builder::new("zk1.north:2181,zk2.north:2181,zk3.south:2181")?;
    /// let builder = builder.prefer(|server| server.host.ends_with(".north"));
    /// # _ = builder;
    /// # Ok(())
    /// # }
    /// ```
    pub fn prefer(mut self, is_preferred: impl Fn(&Server) -> bool + Send + Sync + 'static) -> Self {
        self.config().preferred = Some(Preference::new(is_preferred));
        self
    }

    /// Also accepts a server that is cut off from the quorum, for reads, and keeps looking for a
    /// writable one. See [`Config::read_only`].
    pub fn read_only(mut self) -> Self {
        self.config().read_only = true;
        self
    }

    /// Adds credentials, which are presented on every connection.
    pub fn auth(mut self, auth: AuthInfo) -> Self {
        self.config().auth.push(auth);
        self
    }

    /// Authenticates every connection by SASL. The factory and its mechanisms are called while the
    /// client's lock is held, so they must not use the client.
    pub fn sasl(mut self, factory: Arc<dyn sasl::Factory>) -> Self {
        self.config().sasl = Some(factory);
        self
    }

    /// Uses TLS with every server that is not marked `tcp://` in the connect string. Without this
    /// option, the client uses no TLS, and cannot connect to servers marked `tls://`.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: impl Into<Tls>) -> Self {
        self.options.tls = Some(tls.into());
        self
    }

    /// Resumes a session that another client has [detached](Client::detach), instead of starting a
    /// new one.
    ///
    /// If that session has expired, the client starts a new one all the same, unless
    /// [`on_expiry`](Self::on_expiry) says otherwise. To find out, compare [`Client::session`].
    pub fn resume(mut self, credentials: SessionTicket) -> Self {
        self.config().credentials = Some(credentials);
        self
    }

    /// Sets what the client does when its session has expired. Default: start a new one.
    pub fn on_expiry(mut self, on_expiry: OnExpiry) -> Self {
        self.options.on_expiry = on_expiry;
        self
    }

    /// Sets how long calls wait for a lost write that a stalled server may still deliver. Default:
    /// 12 s. See [`Config::late_write_wait`].
    pub fn late_write_wait(mut self, wait: Duration) -> Self {
        self.config().late_write_wait = wait;
        self
    }

    /// Treats the session as expired when no server could be reached for this long. Default: never.
    /// See [`Config::give_up_after`].
    ///
    /// The client then starts a new session, for which later calls wait without this limit. To make
    /// them fail instead, also set [`OnExpiry::End`].
    ///
    /// Recipes take the ephemeral nodes of such a session for deleted: a call that releases or
    /// unregisters succeeds, although its node stays until the servers expire the session.
    pub fn give_up_after(mut self, timeout: Duration) -> Self {
        self.config().give_up_after = Some(timeout);
        self
    }

    /// Sets the safety margin between [`Client::valid_until`] and the time at which the server
    /// could expire the session. Default: a quarter of the negotiated timeout. See
    /// [`Config::validity_margin`] for what it must cover.
    pub fn validity_margin(mut self, margin: Duration) -> Self {
        self.config().validity_margin = Some(margin);
        self
    }

    /// Sets how long a reply may take before it counts as [slow](crate::metrics::Metrics::slow).
    /// Default 1 s. See [`Config::slow_request`].
    pub fn slow_request(mut self, limit: Duration) -> Self {
        self.config().slow_request = Some(limit);
        self
    }

    /// Sets the delays between attempts to connect.
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.config().backoff = backoff;
        self
    }

    /// Sets the limits on memory and queues.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.config().limits = limits;
        self
    }

    /// Sets how many unread events a persistent watch may have. Past that, one event of kind
    /// [`Resync`](crate::session::WatchedEventKind::Resync) replaces them. Default 1,024. Caches
    /// take their events at once, and have no limit.
    pub fn watcher_queue(mut self, events: usize) -> Self {
        self.options.watcher_queue = events;
        self
    }

    /// Sets how often recipes look for changes whose events a server has withheld; `None` for
    /// never. By default, the rate follows the heartbeats. See [`Config::recheck_interval`].
    pub fn recheck_interval(mut self, interval: impl Into<Option<Duration>>) -> Self {
        self.config().recheck_interval = interval.into();
        self
    }

    /// Lets recipes create the missing nodes above their own as containers, which the server
    /// deletes after their last child. Default: these nodes are persistent.
    ///
    /// For programs with generated paths, such as `/orders/<id>/lock`, which would leave a node
    /// behind for each id. **Store nothing in such a node:** the server deletes a container with
    /// its data. See [missing nodes](crate::recipes#missing-nodes).
    #[cfg(feature = "recipes")]
    pub fn container_ancestors(mut self) -> Self {
        self.config().container_ancestors = true;
        self
    }

    /// Sets the seed of every random decision, for tests that must be repeatable. Default: the
    /// runtime's.
    pub fn random_seed(mut self, seed: [u8; 32]) -> Self {
        self.options.seed = Some(seed);
        self
    }

    /// Sets the runtime, or replaces the adapter's. All other settings stay: after
    /// [`dedicated_thread`](Self::dedicated_thread), the runtime has to
    /// [provide the thread](Runtime::start_in_own_thread), as all of the adapters' do.
    pub fn with_runtime<S: Runtime>(self, runtime: S) -> Builder<S> {
        let start: fn(&S, Driver) = S::start_in_own_thread;
        Builder { runtime, start: self.start.map(|_| start), options: self.options }
    }

    /// Makes a client and its driver. Run the driver with [`drive`](super::drive) or in your own
    /// loop. `seed` is used unless [`random_seed`](Self::random_seed) has set one.
    pub fn build(self, seed: [u8; 32]) -> (Client, Driver) {
        let options = self.options;
        let root = options.config.root.clone();
        let session = Session::with_shared(options.config, options.seed.unwrap_or(seed));
        let on_expiry = options.on_expiry;
        let watcher_queue = options.watcher_queue;
        let shared =
            Arc::new_cyclic(|shared| Shared::new(ClientState::new(shared.clone(), session, on_expiry, watcher_queue)));
        let session_ref = Arc::new(SessionRef {
            shared: shared.clone(),
            by: RefKind::User,
            request_timeout: options.request_timeout,
        });
        #[cfg(feature = "tls")]
        shared.with(|state, _| state.tls = options.tls.clone().map(Box::new));
        #[cfg(feature = "tls")]
        let driver = Driver::new(shared, options.tls);
        #[cfg(not(feature = "tls"))]
        let driver = Driver::new(shared);
        (Client::new(session_ref, root), driver)
    }
}

impl<R: Runtime> Builder<R> {
    /// Makes a client and waits until a server serves its session.
    ///
    /// # Errors
    ///
    /// * [`Error::Connect`] with the last cause for each server, when that took too long or, with
    ///   [`fail_fast`](Self::fail_fast), when each has failed; and at once if every server is
    ///   marked `tls://` and the client has no TLS configuration, if the system has no thread or
    ///   file descriptor for the driver, or if the driver stops.
    /// * [`Error::AuthFailed`] when a server refuses the credentials, SASL fails, or the server
    ///   requires an authentication that was not configured.
    /// * [`Error::Ended`] when the session has ended otherwise.
    ///
    /// # Panics
    ///
    /// When it is awaited where the [`Runtime`] cannot start a driver: for tokio, outside a
    /// runtime.
    pub async fn connect(self) -> Result<Client, Error> {
        #[cfg(feature = "tls")]
        if let Some(failure) = self.options.cannot_connect() {
            return Err(failure.into());
        }
        let limit = self.options.connect_timeout;
        let fails_fast = self.options.fails_fast;
        let client = self.connect_lazy();
        let served = async {
            let mut confirmed = pin!(client.confirmed());
            poll_fn(|cx| match confirmed.as_mut().poll(cx) {
                // If it has failed, the session has ended, and its state says why.
                Poll::Ready(_) => Poll::Ready(Ok(())),
                Poll::Pending if fails_fast => client.poll_failed_round(cx).map(Err),
                Poll::Pending => Poll::Pending,
            })
            .await?;
            client.connected().await
        };
        match client.timeout(limit, served).await {
            Ok(Ok(())) => Ok(client),
            Err(Error::TimedOut { .. }) => Err(client.connect_failure(limit).into()),
            Ok(Err(error)) | Err(error) => match (client.start_failure(), client.last_loss().map(|loss| loss.cause)) {
                (Some(failure), _) => Err(failure),
                (None, cause @ Some(LossCause::DriverStopped { .. })) => {
                    Err(ConnectFailure { cause, is_certain: true, ..client.connect_failure(Duration::ZERO) }.into())
                }
                _ => Err(error),
            },
        }
    }

    /// Makes a client at once, without waiting for a server. Requests wait until one serves the
    /// session. See [`Client::connected`].
    ///
    /// A client that runs in its own thread ends at once if the system has no thread or file
    /// descriptor for it. `connected` then returns the cause.
    ///
    /// # Panics
    ///
    /// When it is called where the [`Runtime`] cannot start a driver: for tokio, outside a runtime.
    pub fn connect_lazy(self) -> Client {
        let Self { runtime, start, options } = self;
        let (client, driver) = Builder { runtime: (), start: None, options }.build(runtime.seed());
        start.unwrap_or(R::start)(&runtime, driver);
        client
    }
}

impl Client {
    /// Waits until each server has failed once, and returns the error of `connect`.
    fn poll_failed_round(&self, cx: &Context<'_>) -> Poll<Error> {
        let failed = self.session_ref.shared.poll(cx, |inner, _| match inner.session.has_failed_round() {
            true => Ok(inner.session.metrics().disconnected),
            false => Err(&mut inner.round_waker),
        });
        // In whole milliseconds, for the message. Rounded up, to include the first attempt.
        let rounded = |waited: Duration| Duration::from_millis(waited.as_nanos().div_ceil(1_000_000) as u64);
        failed.map(|waited| self.connect_failure(rounded(waited)).into())
    }

    /// Returns the error of `connect` if the system could not start the driver.
    pub(super) fn start_failure(&self) -> Option<Error> {
        let inner = self.session_ref.shared.lock();
        let cause = inner.start_failure.as_deref()?;
        let servers =
            inner.session.config().servers.iter().map(|server| (server.clone(), Some(cause.into()))).collect();
        Some(ConnectFailure { waited: Duration::ZERO, servers, cause: None, is_certain: true }.into())
    }

    /// Returns why the client has no connection, if it is trying to get one.
    pub(super) fn no_connection(&self) -> Option<ConnectFailure> {
        let is_dialling = matches!(self.state(), State::Connecting | State::Suspended { .. } | State::PresumedLost);
        is_dialling.then(|| self.connect_failure(self.metrics().disconnected))
    }

    fn connect_failure(&self, waited: Duration) -> ConnectFailure {
        let inner = self.session_ref.shared.lock();
        let cause = |server| inner.failures.iter().find(|(known, _)| known.same_place(server)).map(|(_, text)| text);
        let servers =
            inner.session.config().servers.iter().map(|server| (server.clone(), cause(server).cloned())).collect();
        let (cause, is_certain) = inner.session.cause_of_no_connection(waited).unzip();
        ConnectFailure { waited, servers, cause, is_certain: is_certain.unwrap_or_default() }
    }
}
