//! Logs and counts the loss of a guard once, whether the program or the guard's task finds it first.

use super::status::{AfterPresumedLoss, Loss};

/// Whether the warning "lock lost" is still to come. It has no effect on the guard's status.
#[derive(Clone, Copy, Debug)]
pub(super) enum LossWarning {
    /// The program knows of no loss, so a release ends the guard without a warning.
    Possible,
    /// The program has learned of this loss. After a pause, it may release the guard before the
    /// task has run, and the task must still warn.
    Due(Loss),
    /// The loss has been logged, or the guard belongs to an election, which logs its own losses.
    Done,
}

impl LossWarning {
    pub(super) fn new(after_presumed_loss: AfterPresumedLoss) -> Self {
        match after_presumed_loss {
            AfterPresumedLoss::StayLost => Self::Possible,
            AfterPresumedLoss::Recover => Self::Done,
        }
    }

    /// Notes a loss that a getter returns. A getter must not log, because the holder has to learn
    /// of the loss even if the log's writer blocks.
    pub(super) fn note(&mut self, loss: Loss) {
        if let Self::Possible = self {
            *self = Self::Due(loss);
        }
    }

    /// Returns whether the caller must log the loss that it has found.
    pub(super) fn take(&mut self) -> bool {
        let is_first = !matches!(self, Self::Done);
        *self = Self::Done;
        is_first
    }

    /// Returns the noted loss, if the caller must log it.
    pub(super) fn take_due(&mut self) -> Option<Loss> {
        let Self::Due(loss) = *self else { return None };
        *self = Self::Done;
        Some(loss)
    }
}
