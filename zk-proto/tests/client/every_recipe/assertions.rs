//! Steps and assertions that the recipe suites share.

use smol::{Task, future::FutureExt};

use super::kinds::{Action, Exclusive, Fallible, Holder, Keeper};
use crate::prelude::*;

impl TestEnv {
    /// Awaits `future`, and panics if it outlasts `wait_for_retries`: 12 s of virtual time.
    pub(super) async fn expect_completes<T>(&self, future: impl Future<Output = T>) -> T {
        let timeout = async {
            self.wait_for_retries().await;
            panic!("the future did not complete within 12 s");
        };
        future.or(timeout).await
    }

    /// Acquires a recipe, such as a lock, while no other client holds it. Returns the guard.
    pub(super) async fn acquire_uncontended(&self, recipe: &Exclusive, client: &Client) -> Box<dyn Holder> {
        (recipe.prepare)(&self.other_client).await.unwrap();
        let holder = self.expect_completes((recipe.acquire)(client)).await.unwrap();
        // The guard must still be valid once background work has settled.
        self.wait_for_retries().await;
        assert!(holder.reports_held());
        holder
    }

    /// Starts to acquire in a task. Panics if that returns a guard without a node.
    pub(super) fn spawn_acquire(
        &self,
        acquire: &Action<Box<dyn Holder>>,
        client: &Client,
    ) -> Task<Fallible<Box<dyn Holder>>> {
        let env = self.clone();
        let acquiring = acquire(client);
        self.spawn(async move {
            let holder = acquiring.await?;
            assert!(env.data(&holder.node()).is_some(), "the holder's node is gone");
            Ok(holder)
        })
    }

    /// Runs a task for 12 s, and checks that it is still pending.
    pub(crate) async fn expect_blocked<T>(&self, task: Task<T>) -> Task<T> {
        self.wait_for_retries().await;
        assert!(!task.is_finished(), "the task finished, but should be blocked");
        task
    }

    /// Checks that a holder knows of its loss, and cannot write.
    pub(super) async fn expect_lost(&self, holder: &dyn Holder) {
        assert!(!holder.reports_held());
        self.expect_completes(holder.wait_for_loss()).await;
        assert!(holder.write().await.is_err(), "a guarded write was applied");
    }

    /// Checks that a recipe which keeps a node alive has that node, and returns its path. The tests
    /// put the text "mine" into the data of every such node.
    pub(super) async fn expect_kept_node(&self, keeper: &dyn Keeper) -> String {
        self.wait_for_retries().await;
        let KeptState::Present(presence) = keeper.state() else { panic!("{:?}", keeper.state()) };
        assert!(presence.is_current, "the node lacks the latest data");
        assert!(String::from_utf8_lossy(&self.data(&presence.path).unwrap()).contains("mine"));
        assert!(self.ephemerals().iter().all(|path| **path == *presence.path), "{:?}", self.ephemerals());
        presence.path.to_string()
    }

    pub(super) fn recipe_nodes(&self) -> Vec<String> {
        self.acls_by_path().into_keys().filter(|path| path.starts_with("/a")).collect()
    }
}
