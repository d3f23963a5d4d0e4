//! Recipes while the server keeps refusing requests, because of ACLs, throttling, quotas or
//! read-only mode.
//!
//! Recipes report the refusal and back off. Calls that need no write succeed, and waiters resume
//! once the server accepts writes again.
//!
//! Upper bounds on request counts check that retries back off; their exact values do not matter.

use std::convert::identity;

use crate::prelude::*;

pub(crate) const MINUTE_MS: u64 = 60_000;

impl TestEnv {
    /// Sets a hard limit for the number of nodes at and below `/a`. Creates `/a`, so a limit of 1
    /// refuses every create below it.
    pub(crate) async fn set_quota(&self, nodes: usize) {
        let other = &self.other_client;
        // ZooKeeper's own format, including the odd `=;`. A limit of -1 means none.
        let limits = format!("count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit={nodes}");
        ensure_path(other, "/a", None).await.unwrap();
        delete_recursive(other, "/zookeeper/quota/a").await.unwrap();
        other.create("/zookeeper/quota/a/zookeeper_limits", &limits).parents().await.unwrap();
        other.create("/zookeeper/quota/a/zookeeper_stats", b"").await.unwrap();
    }

    /// Grants all clients every permission on a node except `perms`.
    pub(crate) async fn forbid(&self, path: &str, perms: Perms) {
        self.other_client.set_acl(path, &[Acl::new(Perms(Perms::ALL.0 & !perms.0), "world", "anyone")]).await.unwrap();
    }

    pub(crate) async fn allow_everything(&self, path: &str) {
        self.forbid(path, Perms(0)).await;
    }

    /// Lets `millis` pass. Returns how many requests `env.client` sent meanwhile, without pings.
    pub(crate) async fn requests_in(&self, millis: u64) -> usize {
        let before = self.requests().len();
        self.sleep_ms(millis).await;
        self.requests().len() - before
    }
}

/// Like `run`, but leaves `env.client` unconnected, because a read-only server cannot resume a
/// session. The test calls `lose_quorum`, which makes the server read-only and connects the client.
pub(crate) fn run_without_session<F: Future<Output = ()>>(script: impl FnOnce(TestEnv) -> F) {
    run_unconnected(Version::default(), identity, script);
}
