//! Claims the first free one of several entries, in one round trip.
//!
//! When many workers compete, the first entries of a worker's child list are usually claimed by the
//! time its own claim arrives. Trying them one by one costs a round trip each. Claiming them all at
//! once could give the worker several items, when it wants one.
//!
//! A *claim batch* solves this. The worker sends one transaction for each entry, in queue order and
//! without waiting for replies. Each transaction creates the claim of its entry and also the
//! *marker*, an ephemeral node that has the same path in all transactions of the batch. Only one
//! transaction can create the marker, so only one succeeds:
//!
//! | entry | state | result of its transaction |
//! |---|---|---|
//! | A | claimed by another worker | fails, because the claim exists |
//! | B | free | creates the claim and the marker |
//! | C | free | fails, because the marker exists |
//!
//! The worker then deletes the marker. The marker is a sibling of the claims, but other clients
//! ignore it, because no entry has its name.
//!
//! # Why it is safe
//!
//! * **Exclusion.** A claim batch creates the same claim node as a single claim, with the same
//!   check that the entry exists. The marker can only make a transaction fail.
//! * **Order.** The worker uses a claim only if the server has reported each earlier entry as
//!   claimed or gone. If A's transaction is throttled, for example, A may still be free, so the
//!   worker releases its claim of B.
//! * **Lost replies, dropped futures, session expiry.** Before anything is sent, the marker and
//!   each possible claim get an [`OwnNode`] guard. The guard deletes its node unless a reply proves
//!   that the node was not created. This cleanup does not rely on the marker, which an operator may
//!   delete. All these nodes are ephemeral, so none outlives the session.
//! * **Refusals, such as by a quota or an ACL.** A refused batch does not fail `take`. The worker
//!   continues with a single claim, which needs no marker. If the server refuses that too, `take`
//!   returns the error.
//! * **Missed watch events.** A claim batch waits only for replies.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use super::claim::{ClaimOutcome, ClaimTarget, why_unclaimable};
use crate::{
    client::Error,
    code::CreateMode,
    recipes::support::{cleanup::child, futures::join_all, node_to_delete::NodeToDelete, own_node::OwnNode},
    request::{Create2, OpResult},
};

/// The most entries in a claim batch. Servers log failed transactions too, so each costs a write.
pub(super) const MAX_CLAIM_BATCH_SIZE: usize = 8;

/// How many entries a worker tries at once: 1, 2, 4 or 8. It starts at 1, doubles when no entry was
/// free, and halves when the first one was.
#[derive(Debug, Default)]
pub(super) struct ClaimBatchSize {
    log2: AtomicU32,
}

impl ClaimBatchSize {
    pub(super) fn get(&self) -> usize {
        1 << self.log2.load(Relaxed)
    }

    pub(super) fn double(&self) {
        self.set_log2(self.log2.load(Relaxed) + 1);
    }

    pub(super) fn halve(&self) {
        self.set_log2(self.log2.load(Relaxed).saturating_sub(1));
    }

    pub(super) fn reset(&self) {
        self.set_log2(0);
    }

    fn set_log2(&self, log2: u32) {
        self.log2.store(log2.min(MAX_CLAIM_BATCH_SIZE.ilog2()), Relaxed);
    }
}

pub(super) enum ClaimBatchOutcome {
    /// The transaction for the entry at `position` succeeded. `claimed` has the claim and the item,
    /// unless another client has deleted either of them since.
    Won { position: usize, claimed: Box<ClaimOutcome> },
    /// Every entry was claimed by another worker, or was gone.
    Lost,
    /// A transaction failed with this error, so its entry may still be free. The worker has no
    /// claim.
    Interrupted(Error),
}

/// The replies to the transactions of a claim batch, evaluated in queue order. Of `winner` and
/// `interruption`, only the one that occurs first is set.
#[derive(Default)]
struct Evaluation {
    /// The guards of claims that were, or may have been, created but must not be used.
    unwanted_claims: Vec<OwnNode>,
    /// The first transaction that succeeded.
    winner: Option<Winner>,
    /// The first error that does not show its entry to be claimed or gone.
    interruption: Option<Error>,
}

/// The transaction whose claim the worker uses.
struct Winner {
    position: usize,
    claim_guard: OwnNode,
    results: Vec<OpResult>,
}

/// Claims the first free one of `targets`, which are entries of one queue, in queue order.
///
/// # Errors
///
/// When the claim that was won cannot be read, or an unwanted claim cannot be deleted. The client
/// then deletes that claim in the background.
pub(super) async fn claim_first_free(targets: &[ClaimTarget<'_>]) -> Result<ClaimBatchOutcome, Error> {
    let Some(ClaimTarget { store, session, claims_path, token, .. }) = targets.first() else {
        return Ok(ClaimBatchOutcome::Lost);
    };
    // `token` is the first claim's unique id.
    let marker_path = child(claims_path, &format!("marker-{token}"));
    // Create the guards before sending, so that the marker and the claims are deleted even if this
    // future is dropped. `forget` disarms a guard whose node was not created.
    let to_delete = NodeToDelete::AtPath { path: marker_path.clone() };
    let marker_guard = OwnNode::before_create(&store.client, *session, marker_path.clone(), to_delete);
    let claim_guards: Vec<_> = targets.iter().map(ClaimTarget::guard).collect();

    let mut create_marker = Create2::new(&marker_path, b"").mode(CreateMode::Ephemeral);
    create_marker.acl = store.acl();
    let transactions: Vec<_> =
        targets.iter().map(|target| target.transaction().create_with(create_marker.clone()).into_future()).collect();
    let replies = join_all(transactions).await;

    let Evaluation { unwanted_claims, winner, interruption } = evaluate(targets, claim_guards, replies);
    let marker_may_exist = winner.is_some() || !unwanted_claims.is_empty();
    if marker_may_exist {
        // Dropping the guard deletes the marker in the background.
        drop(marker_guard);
    } else {
        marker_guard.forget();
    }

    if let Some(Winner { position, claim_guard, results }) = winner {
        let claimed = targets[position].read_after_batch_win(claim_guard, &results).await?;
        // Any unwanted claims are deleted in the background, when their guards are dropped here.
        return Ok(ClaimBatchOutcome::Won { position, claimed: Box::new(claimed) });
    }
    // The worker lists the claims next. Wait until the unwanted ones are deleted, or else it would
    // see their entries as claimed and skip them.
    for deleted in join_all(unwanted_claims.into_iter().map(OwnNode::delete)).await {
        deleted?;
    }
    Ok(interruption.map_or(ClaimBatchOutcome::Lost, ClaimBatchOutcome::Interrupted))
}

/// Decides which claim the worker may use, and which claims it must delete. The three arguments
/// have one element for each entry of the claim batch.
fn evaluate(
    targets: &[ClaimTarget<'_>],
    claim_guards: Vec<OwnNode>,
    replies: Vec<Result<Vec<OpResult>, Error>>,
) -> Evaluation {
    let mut evaluation = Evaluation::default();
    for (position, (claim_guard, reply)) in claim_guards.into_iter().zip(replies).enumerate() {
        // True while the server has reported every earlier entry as claimed or gone.
        let is_undecided = evaluation.winner.is_none() && evaluation.interruption.is_none();
        match reply {
            Ok(results) if is_undecided => evaluation.winner = Some(Winner { position, claim_guard, results }),
            Ok(_) => evaluation.unwanted_claims.push(claim_guard),
            Err(error) => {
                if error.is_certainly_not_applied() {
                    claim_guard.forget();
                } else {
                    evaluation.unwanted_claims.push(claim_guard);
                }
                let target = &targets[position];
                match why_unclaimable(&error) {
                    // Keep the deleted entry out of the cached child list.
                    Some(ClaimOutcome::EntryGone) => target.store.list_cache.remove_entry(target.name()),
                    None if is_undecided => evaluation.interruption = Some(error),
                    // The entry is claimed, or an earlier reply has decided the outcome.
                    Some(_) | None => {}
                }
            }
        }
    }
    evaluation
}
