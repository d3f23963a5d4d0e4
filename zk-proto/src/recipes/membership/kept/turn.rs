//! Allows each client only one active handle per path.
//!
//! The server cannot tell two handles of one session apart. Both would treat the node as their own,
//! overwrite each other's data, and delete the node when either is dropped.
//!
//! So a later handle fails with `NodeExists`, and sends nothing. It becomes active once the earlier
//! ones are given up. That is necessary because `kept = node.keep()` drops the old handle only
//! after it has made the new one.

use super::{
    KeptMode, KeptSpec,
    status::{EndReason, KeptState, SharedStatus},
};
use crate::{
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        reporting::report::Report,
        requests::session::wait_for_close,
        tasks::{
            futures::first,
            observable::Observable,
            registry::{Entry, Registry},
        },
    },
};

type HandleStatus = Observable<SharedStatus>;

/// A handle's place among the client's handles with the same path.
pub(super) struct Turn {
    /// The handles that still kept the path when this one was made.
    earlier: Vec<HandleStatus>,
    _entry: Option<Entry<HandleStatus>>,
}

impl Turn {
    pub(super) fn new(client: &Client, spec: &KeptSpec, status: &HandleStatus) -> Self {
        // Each sequential node gets a path of its own.
        if spec.mode == KeptMode::EphemeralSequential {
            return Self { earlier: Vec::new(), _entry: None };
        }
        // Register first, so that the later of two threads sees the earlier.
        let entry = Registry::add(client, &spec.path, status.clone());
        let all = Registry::<HandleStatus>::values_at(client, &spec.path);
        let mut earlier: Vec<_> = all.take_while(|other| !other.is_same(status)).collect();
        earlier.iter().for_each(|other| replace_unsent_data(spec, other));
        earlier.retain(|other| !other.with(|status| status.is_ending()));
        Self { earlier, _entry: Some(entry) }
    }

    pub(super) fn is_first(&self) -> bool {
        self.earlier.is_empty()
    }

    /// Waits until the earlier handles are given up. Returns false if this handle is given up
    /// first, or the client closes.
    pub(super) async fn wait(&mut self, client: &Client, spec: &KeptSpec, status: &HandleStatus) -> bool {
        for other in std::mem::take(&mut self.earlier) {
            loop {
                first! {
                    () = other.wait_for(|other| other.ending.map(drop)) => break,
                    () = status.wait_for(|status| status.ending.map(drop)) => return give_up(client, spec, status),
                    () = wait_for_close(client) => return give_up(client, spec, status),
                    // New data and a retry clear the failure.
                    () = status.wait_for(|status| (status.state == KeptState::Pending).then_some(())) => {
                        publish_failure(client, spec, status);
                    },
                }
            }
            replace_unsent_data(spec, &other);
            status.update(|status| status.publish(KeptState::Pending));
        }
        true
    }
}

/// The data of a new handle replaces what a dropped one has yet to write, if it outlives the
/// session too.
fn replace_unsent_data(spec: &KeptSpec, earlier: &HandleStatus) {
    if !spec.mode.is_ephemeral() {
        earlier.with(|status| status.unsent.take_if(|_| status.ending.is_some()));
    }
}

fn publish_failure(client: &Client, spec: &KeptSpec, status: &HandleStatus) {
    let mut is_new = false;
    status.update(|status| {
        is_new = status.logged_error.replace(already_kept()).is_none();
        status.publish(KeptState::Failed(already_kept()))
    });
    if is_new {
        Report::KeptNodeFailed(already_kept()).emit(client, &spec.path);
    }
}

/// Ends a handle that has never had its turn, and returns false. The node is another handle's, so
/// it is neither written nor deleted.
fn give_up(client: &Client, spec: &KeptSpec, status: &HandleStatus) -> bool {
    if status.with(|status| status.unsent.take()).is_some() {
        Report::KeptDataGivenUp("another handle of this client keeps the path").emit(client, &spec.path);
        client.count_abandoned_write();
    }
    status.update(|status| {
        if status.ending == Some(EndReason::Remove) {
            // A removal spares the ephemeral node of any other owner, but promises to delete a
            // persistent one.
            status.removed = Some(if spec.mode.is_ephemeral() { Ok(()) } else { Err(already_kept()) });
        }
        true
    });
    false
}

pub(super) fn already_kept() -> Error {
    Error::from(ErrorKind::Server(ErrorCode::NodeExists))
        .with_message("another handle of this client keeps the path; change that one's data, or drop it first")
}
