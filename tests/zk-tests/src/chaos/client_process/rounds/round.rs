//! What the script of a round works with, and how it fails.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use smol::lock::Barrier;
use zk_proto::{
    client::{Call, Client, Error, ErrorKind},
    code::ErrorCode,
    request::{Multi, OpResult},
};

use crate::chaos::client_process::Writes;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) type Verdict<T = ()> = Result<T, Failure>;

pub(super) enum Failure {
    /// A lost connection or session has ended the round early, which is allowed.
    Interrupted(String),
    /// A guarantee is broken, or a call has failed in a way that no restart explains.
    Wrong(String),
}

/// How a round lingers between the actor's write and the witness's check.
pub(super) enum Linger {
    For(Duration),
    /// Waits at this barrier twice: before a fault, and after it.
    Around(Arc<Barrier>),
}

pub(super) struct Round {
    pub(super) actor: Client,
    pub(super) witness: Client,
    /// The path for the recipe. Its parent belongs to this round too, and neither exists at first.
    pub(super) path: String,
    pub(super) writes: Writes,
    /// The node that a holder creates, beside `path`.
    proof: String,
    linger: Linger,
}

impl Round {
    pub(super) fn new(actor: &Client, witness: &Client, root: &str, writes: Writes, linger: Linger) -> Self {
        Self {
            actor: actor.clone(),
            witness: witness.clone(),
            path: format!("{root}/recipe"),
            writes,
            proof: format!("{root}/proof"),
            linger,
        }
    }

    pub(super) fn child(&self, name: &str) -> String {
        format!("{}/{name}", self.path)
    }

    /// Leaves time for a fault. Afterwards, the witness reads all writes that were acknowledged.
    pub(super) async fn linger(&self) -> Verdict {
        match &self.linger {
            Linger::For(time) => self.actor.sleep(*time).await?,
            Linger::Around(fault) => {
                fault.wait().await;
                fault.wait().await;
            }
        }
        Ok(self.witness.quorum_sync().await?)
    }

    /// Waits until a view has loaded, and shows something.
    pub(super) async fn wait_until(&self, is_shown: impl Fn() -> Result<bool, Error>) -> Verdict {
        loop {
            match is_shown() {
                Ok(true) => return Ok(()),
                Err(error) if !error.is_transient() => return Err(error.into()),
                Ok(false) | Err(_) => self.witness.sleep(POLL_INTERVAL).await?,
            }
        }
    }

    /// Checks that the witness has not become a second holder. `transaction` is that of the actor's
    /// guard: if it succeeds, the actor has been a holder all along.
    pub(super) async fn check_sole_holder<'a>(
        &'a self,
        transaction: Call<'a, Multi<'a>, Vec<OpResult>>,
        has_witness_acquired: bool,
    ) -> Verdict {
        match transaction.create(&self.proof, b"").await {
            Ok(_) if has_witness_acquired => Err(Failure::Wrong("there were two holders".to_owned())),
            Ok(_) => Ok(()),
            Err(error) if error.code() == Some(ErrorCode::NoNode) => {
                Err(Failure::Interrupted("the holder has lost its node".to_owned()))
            }
            Err(error) => Err(error.into()),
        }
    }
}

pub(super) fn check_equal<T: PartialEq + Debug>(what: &str, found: T, expected: T) -> Verdict {
    if found == expected {
        Ok(())
    } else {
        Err(Failure::Wrong(format!("{what}: {found:?}, but expected {expected:?}")))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        if error.is_transient() || matches!(error.kind(), ErrorKind::SessionChanged | ErrorKind::LostRepeatedly { .. })
        {
            Self::Interrupted(error.to_string())
        } else {
            Self::Wrong(error.to_string())
        }
    }
}
