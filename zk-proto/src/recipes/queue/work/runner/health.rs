//! Distinguishes a broken host from failing jobs.
//!
//! A runner on a broken host fails at once, so it would use up the attempts of a whole backlog.
//! Only a comparison with other runners shows that the host is at fault. So each runner keeps an
//! ephemeral node below `<path>/workers`, and deletes it while it is failing.

use std::sync::{Arc, Mutex, PoisonError};

use crate::{
    client::Error,
    code::CreateMode,
    recipes::{
        lost_write::protected::{self, NodeSpec},
        nodes::{cleanup::child, orphans::new_node_guid},
        queue::{entries::store::in_one_session, work::raw::RawQueue},
        requests::{
            backoff::Backoff,
            recheck::CheckedWatcher,
            session::{ErrorClass, retry_in_session, wait_for_session},
        },
        tasks::{futures::first, observable::Observable},
    },
};

/// How many failures in a row make a runner failing. Fewer suffice if a job would be lost otherwise.
const FAILURES_IN_A_ROW: u32 = 8;
const FAILURES_BEFORE_DEAD_LETTER: u32 = 2;

pub(super) struct Health {
    queue: RawQueue,
    parent: String,
    is_failing: Observable<bool>,
    /// The name of this runner's latest node.
    name: Mutex<String>,
}

impl Health {
    pub(super) fn new(queue: &RawQueue) -> Arc<Self> {
        let parent = child(&queue.path, "workers");
        Arc::new(Self { queue: queue.clone(), parent, is_failing: Observable::new(false), name: Mutex::default() })
    }

    /// Notes the number of failures since the last success, and returns whether they cast doubt on
    /// this host.
    pub(super) fn note_failures(&self, failures: u32, was_last_attempt: bool) -> bool {
        let is_doubtful = failures >= if was_last_attempt { FAILURES_BEFORE_DEAD_LETTER } else { FAILURES_IN_A_ROW };
        if is_doubtful {
            self.is_failing.update(|is_failing| !std::mem::replace(is_failing, true));
        }
        is_doubtful
    }

    pub(super) fn note_success(&self) {
        self.is_failing.update(|is_failing| std::mem::replace(is_failing, false));
    }

    pub(super) async fn has_healthy_peer(&self) -> Result<bool, Error> {
        let store = &self.queue.store;
        let (_, names) =
            in_one_session(&store.client, |session| store.children_if_exists(session, &self.parent)).await?;
        let own = self.name.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(names.is_some_and(|names| names.iter().any(|name| name != *own)))
    }

    /// Keeps the node while the runner is not failing, until the server refuses or the client ends.
    pub(super) async fn advertise(&self) -> Error {
        let mut backoff = Backoff::SHORT;
        loop {
            let Err(error) = self.advertise_once().await else { continue };
            if !error.is_transient() && ErrorClass::of(&error) != ErrorClass::SessionOver {
                return error;
            }
            if let Err(ended) = backoff.wait(&self.queue.store.client).await {
                return ended;
            }
        }
    }

    async fn advertise_once(&self) -> Result<(), Error> {
        let store = &self.queue.store;
        let client = &store.client;
        let until_failing = |wanted| self.is_failing.wait_for(move |is_failing| (*is_failing == wanted).then_some(()));
        until_failing(false).await;
        let session = wait_for_session(client).await?;
        let name = new_node_guid(client, session, &self.parent).to_hex();
        self.name.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&name);
        let acl = store.acl_of_helpers(session, &store.path, &self.parent).await?;
        let spec = NodeSpec {
            parent: &self.parent,
            has_outer_container: false,
            has_persistent_parent: false,
            deletes_new_parent: false,
            prefix: &name,
            is_unique: true,
            data: b"",
            acl: acl.as_deref(),
            mode: CreateMode::Ephemeral,
        };
        let node = protected::create(client, session, &spec).await?;
        // The end of the session, or an operator, may delete the node.
        let watch = || client.exists(node.path()).watch().in_session(session);
        let (stat @ Some(_), watcher) = retry_in_session(client, watch).await? else { return Ok(()) };
        let mut watcher = CheckedWatcher::of_data(client, node.path(), stat, watcher);
        first! {
            () = until_failing(true) => node.delete().await,
            _ = watcher.changed() => Ok(()),
        }
    }
}
