//! The rules for sharing a barrier with kazoo.
//!
//! A kazoo member deletes `ready` as soon as it begins to leave. So `ready` can exist for less than
//! a distant member's round trip, and no read of that member finds it. The others have counted the
//! member, and wait for it to leave. It therefore watches `ready` without a gap, from the create of
//! its own node, and trusts the event.

use std::sync::OnceLock;

use super::{
    DoubleBarrier, DoubleBarrierLayout,
    snapshot::{EntryState, Snapshot},
};
use crate::{
    SessionId,
    client::Error,
    recipes::support::{
        futures::join,
        guid::Guid,
        own_node::OwnNode,
        protected::{self, NodeSpec},
    },
};

/// Returns a name that sorts before those of kazoo, so that a member of this client leaves last.
///
/// kazoo deletes `ready` only when it begins to leave. If a slower member creates `ready` again,
/// and kazoo is the last to leave, it takes that node for a member and waits for it.
pub(super) fn member_name(guid: Guid) -> String {
    format!("00000000{}", guid.to_hex())
}

/// Returns whether a member that has entered late still takes its turn in the order of leaving
/// after `ready` is gone. It must beside kazoo, whose members leave when the lowest node is deleted.
pub(super) fn latecomer_keeps_its_turn(layout: DoubleBarrierLayout) -> bool {
    layout == DoubleBarrierLayout::Kazoo
}

/// Creates the member's node, and pipelines the first snapshot behind the create. A round trip
/// later, a member that is closer to the server could have created and deleted `ready` unseen.
///
/// Returns no snapshot if the caller has to read again.
pub(super) async fn create_and_read(
    barrier: &DoubleBarrier,
    session: SessionId,
    spec: &NodeSpec<'_>,
) -> Result<(OwnNode, Option<Snapshot>), Error> {
    let client = &barrier.client;
    // If a read is refused, the caller's retry logs that.
    let send_reads = || {
        let list = client.get_children(&barrier.path).in_session(session).expect_acl_error().enqueue();
        let watch_ready =
            client.exists(&barrier.ready_path).watch().fail_if_lost().in_session(session).expect_acl_error().enqueue();
        (list, watch_ready)
    };
    // If the barrier's node is missing, the create is resent, and so are the reads.
    let second_reads = OnceLock::new();
    let resend_reads = || _ = second_reads.get_or_init(send_reads);
    let create = protected::create_followed_by(client, session, spec, &resend_reads);
    // `join` polls `create` first, so the reads are sent behind it.
    let (created, first_reads) = join(create, async { send_reads() }).await;
    let own = created?;

    let (list, watch_ready) = second_reads.into_inner().unwrap_or(first_reads);
    let (Ok(listed), Ok(watched)) = join(list, watch_ready).await else { return Ok((own, None)) };
    let snapshot = Snapshot::from_replies(barrier, &own, listed, watched);
    // If the create was retried, the reads may be older than the node.
    let lists_own_node = snapshot.state != EntryState::OwnNodeGone;
    Ok((own, lists_own_node.then_some(snapshot)))
}

/// Reads the barrier while `previous` still watches `ready`. The member is inside if it saw `ready`
/// created *before* it sent its latest read.
///
/// If `ready` is already gone, the last change of the children identifies the round. A read that
/// was sent before the event may be older than the opening. It would then lack members of the
/// round, and `leave` would not wait for them.
pub(super) async fn read_again(
    barrier: &DoubleBarrier,
    own: &OwnNode,
    mut previous: Snapshot,
) -> Result<Snapshot, Error> {
    // Reads a second time if the event arrives during the first read.
    loop {
        let has_opened_before_read = previous.has_opened_since();
        let mut snapshot = Snapshot::read(barrier, own).await?;
        let is_closed = matches!(snapshot.state, EntryState::EnoughMembers | EntryState::TooFewMembers);
        if !is_closed || !previous.has_opened_since() {
            return Ok(snapshot);
        }
        if has_opened_before_read {
            snapshot.state = EntryState::OpenedAfterArrival(snapshot.last_change);
            return Ok(snapshot);
        }
    }
}
