//! Settings of an ensemble.

use std::time::Duration;

use crate::server::{self, ReadOnly};

/// Settings of an [`Ensemble`](super::Ensemble).
#[derive(Clone, Debug)]
pub(crate) struct EnsembleOptions {
    /// The number of servers, at least one.
    pub(crate) servers: usize,
    /// Settings that all servers share. Their ids count up from its `server_id`. Its `read_only` is
    /// ignored.
    pub(crate) server: server::Options,
    /// The longest latency of messages between the leader and another server.
    /// [`set_lag`](super::Ensemble::set_lag) changes it for one server.
    pub(crate) lag: Duration,
    /// How long a server serves without contact to the others before it drops its clients.
    ///
    /// During this time, a server that is cut off answers pings that the leader does not learn of.
    /// So a client can rely on its session for this time and half a tick longer than the leader
    /// does. The same is true of real servers, with a limit of five or ten ticks.
    pub(crate) sync_limit: Duration,
    /// The duration of an election.
    pub(crate) election: Duration,
    /// How servers without a leader serve read-only clients; `None` if they do not.
    pub(crate) read_only: Option<ReadOnly>,
}

impl Default for EnsembleOptions {
    fn default() -> Self {
        Self {
            servers: 3,
            server: server::Options::default(),
            lag: Duration::from_millis(5),
            sync_limit: Duration::from_millis(2500),
            election: Duration::from_millis(400),
            read_only: None,
        }
    }
}
