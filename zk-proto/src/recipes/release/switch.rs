//! The transaction that switches a configuration to another *release*, one of its versions.
//!
//! The *pointer* is the node that names the current release. To publish release 8, the transaction
//! sets the pointer to 8 by compare-and-set, and marks the release's own node as published.
//!
//! If the reply is lost, the client reads both nodes. Another client may have set the pointer to 9
//! by then, but the mark on release 8 still proves that the transaction was applied. If it
//! was not applied but may still arrive, `conditional::write` resends it. Once a copy has passed
//! the compare-and-set, the other fails for ever (`ResendEffect::Permanent`).

use bytes::Bytes;

use super::{
    layout::{self, ReleaseState},
    store::Store,
};
use crate::{
    SessionId,
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    recipes::{
        support::{
            futures::join,
            guid::Guid,
            lost_write::{
                Verdict,
                conditional::{self, ResendEffect, Transmission},
            },
            retry::attempts::{RetryLoop, Timed, WriteAttempt},
        },
        update::{
            Found,
            evidence::{self, Content, CurrentState, PriorState},
            wait_if_transient,
        },
    },
    request::{Op, SetData, Version},
};

/// What a switch does to the release's own node, and so what to look for after a lost reply.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReleaseWrite {
    /// Marks a new release as published.
    Publish,
    /// Returns to an existing release, and raises its node's version. A client that is about to
    /// delete the release then gets `BadVersion`.
    BumpVersion { from: i32 },
}

impl ReleaseWrite {
    /// Returns whether this write was applied, or `None` if the release's node proves nothing.
    fn verdict(self, release: &Found) -> Option<Verdict> {
        match self {
            Self::Publish => match ReleaseState::decode(&release.data)? {
                ReleaseState::Published(_) => Some(Verdict::Applied(())),
                ReleaseState::Writing => Some(Verdict::NotApplied),
                // A client has flagged the release for deletion, which overwrites its state.
                ReleaseState::Leaving => None,
            },
            // A higher version proves nothing: another client may have raised it.
            Self::BumpVersion { from } => (release.stat.version == from).then_some(Verdict::NotApplied),
        }
    }
}

pub(super) struct Switch<'a> {
    /// The state that the pointer must still have.
    pub(super) prior_pointer: PriorState,
    /// The release that becomes current.
    pub(super) name: &'a str,
    pub(super) release_write: ReleaseWrite,
    /// Set for a release that was written in several transactions, under an ephemeral marker node.
    /// The switch deletes the marker, so it fails once the marker's session has expired.
    pub(super) required_session: Option<SessionId>,
}

impl Switch<'_> {
    fn is_session_usable(&self, client: &Client) -> bool {
        self.required_session.is_none() || self.required_session == client.session()
    }
}

impl Store {
    /// Sets the pointer in one transaction with `ops`, which carry out the `release_write`.
    ///
    /// Returns `NotApplied` only if the required session has ended. The caller must then write the
    /// release again.
    pub(super) async fn apply_switch(
        &self,
        retries: &RetryLoop<'_>,
        switch: &Switch<'_>,
        ops: &[Op<'_>],
    ) -> Result<WriteAttempt, Error> {
        // The `guid` makes the pointer's data unique, so that it identifies this write. Generating
        // it may wait for a session.
        let Some(guid) = retries.within_deadline(Guid::in_any_session(&self.client)).await? else {
            return Ok(WriteAttempt::TimedOut);
        };
        let new_data = layout::pointer(switch.name, guid);
        let send = |transmission| self.send_switch(retries, switch, &new_data, ops, transmission);
        let check = || async {
            match retries.retry_step(|| self.check_after_lost_reply(switch, &new_data)).await {
                Ok(Timed::Done(verdict)) => verdict.into_attempt(()),
                Ok(Timed::Expired) | Err(_) => WriteAttempt::Unknown,
            }
        };
        loop {
            match conditional::write(&self.client, ResendEffect::Permanent, send, check).await? {
                // Retry at once: `send` has already waited for any back-off or new session.
                WriteAttempt::NotApplied if switch.is_session_usable(&self.client) => {}
                attempt => return Ok(attempt),
            }
        }
    }

    async fn send_switch(
        &self,
        retries: &RetryLoop<'_>,
        switch: &Switch<'_>,
        new_data: &Bytes,
        ops: &[Op<'_>],
        transmission: Transmission,
    ) -> Result<WriteAttempt, Error> {
        let pointer_path = &*self.paths.current;
        let set_pointer = match switch.prior_pointer {
            PriorState::Absent(_) => self.create_op(pointer_path, new_data.clone(), CreateMode::Persistent),
            PriorState::Present { version, .. } => {
                let version = Version::Exactly(version);
                Op::SetData(SetData { path: pointer_path, data: new_data.clone().into(), version })
            }
        };
        let mut multi = self.client.multi().op(set_pointer).ops(ops.iter().cloned());
        // Bind only the first copy to the session. A resend has to reach a server even in a later
        // session, because its reply helps to decide whether the first copy was applied. That is
        // safe: without the marker, the resend fails.
        if let (Transmission::First, Some(session)) = (transmission, switch.required_session) {
            multi = multi.in_session(session);
        }
        if let Some(limit) = retries.time_left() {
            multi = multi.timeout(limit);
        }
        let error = match multi.await {
            Ok(_) => return Ok(WriteAttempt::Applied(())),
            Err(error) => error,
        };
        if !error.is_certainly_not_applied() {
            return Ok(WriteAttempt::Unknown);
        }
        // After throttling or the end of a session, wait and return `NotApplied` or `TimedOut`.
        let Error::Multi(failure) = error else { return wait_if_transient(retries, error).await };
        match failure.error {
            // Another client has written first, or the server has deleted an empty container node.
            ErrorCode::BadVersion | ErrorCode::NodeExists | ErrorCode::NoNode => Ok(WriteAttempt::Conflict),
            code => Err(Error::Server(code)),
        }
    }

    async fn check_after_lost_reply(&self, switch: &Switch<'_>, new_data: &Bytes) -> Result<Verdict, Error> {
        let release_path = self.paths.release(switch.name);
        let (pointer_node, release_node) = join(
            Found::read_after_sync(&self.client, &self.paths.current),
            Found::read_after_sync(&self.client, &release_path),
        )
        .await;
        let pointer_node = pointer_node?;
        let release_node = release_node?;
        if let Some(verdict) = release_node.and_then(|node| switch.release_write.verdict(&node)) {
            return Ok(verdict);
        }
        // The release's node proves nothing, so look for `new_data` in the pointer. If the switch
        // was to create the pointer, a missing pointer may have been created and deleted again.
        // That would change the parent's `pzxid`, so read the parent too.
        let parent = match switch.prior_pointer {
            PriorState::Absent(_) => self.client.exists(&self.paths.root).resend().await?,
            PriorState::Present { .. } => None,
        };
        let after = CurrentState::new(pointer_node.as_ref(), parent.as_ref());
        Ok(evidence::verdict(switch.prior_pointer, Some(new_data), Content::Unique, after))
    }
}
