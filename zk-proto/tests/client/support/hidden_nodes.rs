//! Helpers that hide nodes from the client under test, with an ACL that admits only their owner.
//!
//! A server withholds the watch events of such nodes. Recipes still notice changes, because they
//! periodically check their nodes with `exists`.

use std::pin::pin;

use crate::prelude::*;

/// The default interval of a client's periodic checks: a sixth of the 10 s session timeout.
pub(crate) const CHECK_INTERVAL_MS: u64 = 1_667;

/// The documented time in which a recipe notices a withheld change, if its client watches up to
/// four nodes. The client checks one node per interval, and the documented bound for `n` nodes is
/// `n + 1` intervals.
pub(crate) const MAX_DETECTION_MS: u64 = 5 * CHECK_INTERVAL_MS;

/// Long enough for requests and events to arrive, and much shorter than a check interval.
pub(crate) const DELIVERY_MS: u64 = 10;

pub(crate) fn default_builder() -> Builder {
    Builder::new("server").unwrap()
}

fn owner() -> AuthInfo {
    AuthInfo::digest("owner", "secret")
}

/// Runs a script with `env.client` built from `builder`. `env.other_client` authenticates as the
/// owner, so it keeps access to hidden nodes.
pub(crate) fn run_on(version: Version, builder: Builder, script: impl AsyncFn(&TestEnv)) {
    let script = async |env: TestEnv| {
        env.connect().await;
        env.other_client.add_auth(owner()).await.unwrap();
        script(&env).await;
    };
    run_unconnected(version, |_| builder, script);
}

/// Runs a script on a server that allows every `exists`, and on one that checks the ACL.
pub(crate) fn run_on_3_8_and_3_9(script: impl AsyncFn(&TestEnv)) {
    run_on(Version::V3_8, default_builder(), &script);
    run_on(Version::V3_9, default_builder(), &script);
}

impl TestEnv {
    /// Revokes all permissions on a node from the client under test.
    pub(crate) async fn hide_by_acl(&self, path: &str) {
        self.other_client.set_acl(path, &Acl::creator_all()).await.unwrap();
    }

    pub(crate) async fn unhide(&self, path: &str) {
        self.other_client.set_acl(path, &Acl::open()).await.unwrap();
    }

    pub(crate) async fn delete_hidden(&self, path: &str) {
        self.hide_by_acl(path).await;
        self.other_client.delete(path).await.unwrap();
    }

    /// Hides all nodes, runs `change` with a client whose new nodes are hidden too, and then shows
    /// all nodes again.
    pub(crate) async fn change_without_events(&self, change: impl AsyncFnOnce(&Client)) {
        for path in self.acls_by_path().keys() {
            self.hide_by_acl(path).await;
        }
        change(&self.new_client_with(|builder| builder.auth(owner()).default_acl(&Acl::creator_all()))).await;
        // Let background requests, such as a dropped guard's delete, arrive while nodes are hidden.
        self.sleep_ms(DELIVERY_MS).await;
        for path in self.acls_by_path().keys() {
            self.unhide(path).await;
        }
    }

    /// Starts `waiter`, and makes `change` without events. Asserts that the waiter still completes,
    /// and returns its result.
    pub(crate) async fn assert_notices<T>(
        &self,
        waiter: impl Future<Output = T>,
        change: impl AsyncFnOnce(&Client),
    ) -> T {
        let mut waiter = pin!(waiter);
        assert!(self.timeout_ms(DELIVERY_MS, &mut waiter).await.is_none(), "the waiter completed before the change");
        self.change_without_events(change).await;
        assert!(
            self.timeout_ms(DELIVERY_MS, &mut waiter).await.is_none(),
            "the waiter completed at once, but should have got no event"
        );
        self.timeout_ms(MAX_DETECTION_MS, waiter).await.expect("a periodic check should detect the change")
    }

    /// Returns the output of `future`, or `None` if it takes longer than `millis`.
    pub(crate) async fn timeout_ms<T>(&self, millis: u64, future: impl IntoFuture<Output = T>) -> Option<T> {
        let output = async { Ok::<_, Error>(future.await) };
        self.other_client.timeout(Duration::from_millis(millis), output).await.ok()
    }
}
