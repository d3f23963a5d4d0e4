//! The less common calls of the mixed workload, and calls on a node that an ACL protects.

use bytes::Bytes;
use zk_proto::{
    AuthInfo, SessionId, Zxid,
    acl::Perms,
    code::WatcherType,
    record::Acl,
    request::{CheckWatches, Create, Create2, GetChildren},
};

use super::Actor;
use super::calls::{CallMode, CallOutcome};
use crate::sim::mixed::doubles::UnsupportedRequest;

/// A node that only some clients may read. No client watches it.
const SECRET: &str = "/secret";

impl Actor {
    /// Makes a random call on the protected node. Results are discarded: whether a call is refused
    /// depends on the client's credentials, and on the ACL that any actor has set last.
    pub(super) async fn protected_call(&self) {
        let sees_whole_tree = self.client.root().is_none();
        if !sees_whole_tree {
            // The node is outside the client's chroot.
            return;
        }
        let mode = self.draw_call_mode();
        let client = &self.client;
        let creator_only = [Acl::new(Perms::ALL, "auth", "")];
        match self.process.random_below(6) {
            0 => _ = self.call("create secret", client.create(SECRET, "").acl(&creator_only), mode).await,
            1 => _ = self.call("set secret ACL", client.set_acl(SECRET, &creator_only), mode).await,
            2 => {
                // With ACL version 0, this succeeds only if the ACL has never been set.
                let open = Acl::open();
                _ = self.call("open secret", client.set_acl(SECRET, &open).version(0), mode).await;
            }
            3 => _ = self.call("get secret ACL", client.get_acl(SECRET), mode).await,
            4 => _ = self.call("delete secret", client.delete(SECRET), mode).await,
            _ => _ = self.call("get secret", client.get_data(SECRET), mode).await,
        }
    }

    /// Makes one of the rare calls. Most results are discarded: `call` itself checks that each call
    /// ends in time.
    pub(super) async fn rare_call(&self, path: &str) {
        let mode = self.draw_call_mode();
        let client = &self.client;
        match self.process.random_below(16) {
            0 => self.get_ephemerals(mode).await,
            1 => _ = self.call("count all", client.get_all_children_number(path), mode).await,
            2 => _ = self.call("who am I", client.who_am_i(), mode).await,
            3 => _ = self.call("get config", client.get_config(), mode).await,
            // Asks to remove server 9 from the ensemble. The id is arbitrary.
            4 => _ = self.call("reconfig", client.reconfig().leaving("9"), mode).await,
            5 => {
                let check = CheckWatches { path, watcher_type: WatcherType::Any };
                _ = self.call("check watches", client.request(check), mode).await;
            }
            // Two older operations, whose replies have no `Stat`.
            6 => _ = self.call("list plainly", client.request(GetChildren::new(path)), mode).await,
            7 => {
                let payload = self.unique_payload();
                let create = Create(Create2::new(path, payload.clone()));
                _ = self.checked_write(format!("create {path} plainly"), &payload, client.request(create), mode).await;
            }
            // Three invalid calls: a relative path, conflicting modes, and 2 MiB of data.
            8 => _ = self.call("something invalid", client.get_data("no/path"), mode).await,
            9 => _ = self.call("two modes", client.create(path, "").container().ephemeral(), mode).await,
            10 => {
                let payload = Bytes::from(vec![7; 2 << 20]);
                _ = self.call("something large", client.set_data(path, payload), mode).await;
            }
            11 => {
                // `add_auth` does not return a `Call`, so it cannot take a mode.
                let pending = client.add_auth(AuthInfo::digest("bob", "secret"));
                if let Err(error) = pending.await {
                    self.count_error(&error);
                }
            }
            12 => self.set_data_in_other_session(path, mode).await,
            13 => _ = self.call("the unknown", client.request(UnsupportedRequest), mode).await,
            14 => _ = self.call("get ACL", client.get_acl(path), mode).await,
            _ => _ = self.call("sync", client.sync(path), mode).await,
        }
    }

    /// Makes a write that must fail, because it is pinned to a session that is not the client's.
    async fn set_data_in_other_session(&self, path: &str, mode: CallMode) {
        // Flips a bit to get an id that is not that of the current session.
        let other_session = self.client.session().map(|session| SessionId(session.0 ^ 1)).unwrap_or_default();
        let payload = self.unique_payload();
        let call = self.client.set_data(path, payload.clone()).in_session(other_session);
        // Turn off the mode's own pinning, which would override `in_session(other_session)`.
        let mode = CallMode { is_pinned_to_session: false, ..mode };
        _ = self.checked_write(format!("set {path} in another session"), &payload, call, mode).await;
    }

    async fn get_ephemerals(&self, mode: CallMode) {
        let session = self.client.session();
        let call = self.client.get_ephemerals("/");
        if let CallOutcome::Returned(Ok(paths)) = self.call("get ephemerals", call, mode).await {
            self.check_ephemerals(session, &paths);
        }
    }

    /// Checks that `session` has at some time owned each of `paths`. Does nothing if the client's
    /// session has changed since the request.
    pub(super) fn check_ephemerals(&self, session: Option<SessionId>, paths: &[String]) {
        let Some(session) = session else { return };
        if self.client.session() != Some(session) {
            return;
        }
        for path in paths {
            let was_own = self.process.oracle(|oracle| {
                oracle
                    .states(&self.server_path(path), Zxid(0), oracle.last())
                    .iter()
                    .flatten()
                    .any(|state| state.owner == session)
            });
            self.process.ensure(was_own, "reads", || {
                format!("`get_ephemerals` lists {path}, which session {session} never owned")
            });
        }
    }
}
