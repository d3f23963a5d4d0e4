//! Lets guards rely on the session's proofs (see `session::proof`).

use core::fmt;
use std::sync::Arc;

use crate::client::{
    Client,
    state::{ClientState, shared::Shared},
};

/// Makes the session send proofs, and lapse without them, until it is dropped.
pub(crate) struct ProofUser(Arc<Shared>);

impl Client {
    /// The driver notices the new deadline only when it runs next, as it does for a new task.
    pub(crate) fn rely_on_proofs(&self) -> ProofUser {
        let shared = &self.session_ref.shared;
        shared.lock().change_proof_users(1);
        ProofUser(shared.clone())
    }

    /// Sends a proof ahead of the next request, unless the session has a recent one or needs none.
    /// Replies keep their order, so that request is answered after the proof.
    pub(crate) fn renew_proof(&self) {
        let mut state = self.session_ref.shared.lock();
        let now = state.runtime_time();
        state.session.renew_proof(now);
    }

    /// Returns whether the session's proof is recent enough for a new guard.
    pub(crate) fn has_proof(&self) -> bool {
        let state = self.session_ref.shared.lock();
        state.session.has_proof(state.runtime_time())
    }
}

impl ClientState {
    fn change_proof_users(&mut self, by: i32) {
        self.recipes.proof_users += by;
        self.session.set_relies_on_proofs(self.recipes.proof_users > 0);
    }
}

impl Drop for ProofUser {
    fn drop(&mut self) {
        self.0.lock().change_proof_users(-1);
    }
}

impl fmt::Debug for ProofUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProofUser").finish_non_exhaustive()
    }
}
