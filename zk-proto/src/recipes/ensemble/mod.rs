//! Keeps the client's server list in line with the ensemble's dynamic configuration.

mod membership;
mod ports;

use super::cache::NodeCache;
use crate::{
    client::{Background, Client, Error},
    path::CONFIG_NODE,
    recipes::support::futures::first,
    session::State,
};

use membership::Ensemble;

impl Client {
    /// Follows the ensemble's configuration: the client uses servers that join the ensemble, and
    /// stops using those that leave it. Returns when the configuration was read, and then follows
    /// it in the background until the program calls [`set_servers`](Self::set_servers). Call this
    /// once after connecting, and again after each `set_servers`.
    ///
    /// A server from the connect string is removed from the client's list only if the configuration
    /// once listed the same name and port, and no longer does. So the client keeps names that are
    /// not in the configuration, such as a load balancer's, or those of Kubernetes, where the
    /// addresses in the configuration may be outdated (CURATOR-578). While the session is presumed
    /// lost, the client dials all servers of the connect string again, as a new client would.
    ///
    /// Each server shows its own copy of the configuration, and the copies may differ. So servers
    /// leave the list only when the configuration has a new `version`, as after a `reconfig`. A
    /// member that a copy lists as `0.0.0.0` keeps the address that the client knows.
    ///
    /// The session may move to another server to balance the load, as with
    /// [`set_servers`](Self::set_servers). Do not call this if clients cannot reach the addresses
    /// in the configuration.
    ///
    /// ```
    /// # use zk_proto::client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.follow_ensemble().await?;
    /// println!("{}", client.servers());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The server's errors: [`NoNode`](crate::code::ErrorCode::NoNode) before 3.5, and
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth) when the client may not read the configuration.
    /// The call also fails if the session ends first, as after `set_servers` with another ensemble.
    pub async fn follow_ensemble(&self) -> Result<(), Error> {
        // If the program calls `set_servers` during the read, its list wins, and no task starts.
        let before = self.server_list_version();
        let (config, _) = self.get_config().retry_throttled().await?;
        if self.server_list_version() != before {
            return Ok(());
        }
        let mut ensemble = Ensemble::new(self.servers(), self.has_tls());
        ensemble.apply(self, &config);
        let list_version = self.server_list_version();
        self.for_recipe().spawn(move |client| follow_config(client, ensemble, list_version));
        Ok(())
    }
}

/// Applies each new configuration, until the client closes or the program calls `set_servers`.
/// The task detects that call because it changes the client's `server_list_version`.
async fn follow_config(client: Background, mut ensemble: Ensemble, mut list_version: u64) {
    // `new` only rejects invalid paths.
    let Ok(cache) = NodeCache::new(&client, CONFIG_NODE) else { return };
    let mut view = cache.current();
    let mut states = client.states();
    loop {
        let program_has_set_servers = || client.server_list_version() != list_version;
        first! {
            next = cache.changed(&view) => {
                let Ok(next) = next else { return };
                if program_has_set_servers() {
                    return;
                }
                view = next;
                // `changed` also returns on a disconnect, with the old configuration. Ignore that:
                // it could remove the servers that `restore_connect_string` adds below. `changed`
                // returns again after the reconnect.
                match view.data() {
                    Some(config) if client.state().is_connected() => ensemble.apply(&client, config),
                    _ => {}
                }
            },
            state = states.next_while_open() => {
                if state.is_none() || program_has_set_servers() {
                    return;
                }
                if matches!(state, Some(State::PresumedLost)) {
                    ensemble.restore_connect_string(&client);
                }
            },
        }
        // `apply` and `restore_connect_string` call `set_servers` too, which must not end the task.
        list_version = client.server_list_version();
    }
}
