//! `Debug` for losses, which are both errors and parts of a status.
//!
//! `main` prints an error by its `Debug`, so a loss prints its variant and then a sentence. Programs
//! log statuses, so a loss inside a status prints only its variant: `Lost(Presumed)`.

use core::fmt::{Debug, Formatter, Result};

use crate::recipes::{LeadOutcome, Leadership, LeadershipLoss, LockStatus, Loss, PartitionEnd};

/// Prints a name without quotes.
struct Variant(&'static str);

impl Debug for Variant {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(self.0)
    }
}

impl Loss {
    pub(super) fn variant(self) -> impl Debug {
        Variant(match self {
            Self::Presumed => "Presumed",
            Self::SessionOver => "SessionOver",
            Self::Removed => "Removed",
            Self::NoThread => "NoThread",
        })
    }
}

impl LeadershipLoss {
    pub(super) fn variant(self) -> impl Debug {
        Variant(match self {
            Self::Suspended => "Suspended",
            Self::Presumed => "Presumed",
            Self::SessionOver => "SessionOver",
            Self::Removed => "Removed",
            Self::GivenUp => "GivenUp",
        })
    }
}

impl Debug for Loss {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let what = if *self == Self::NoThread { "the work has not run" } else { "the lock, lease or claim is lost" };
        write!(f, "{:?}: {what}: {self}", self.variant())
    }
}

impl Debug for LeadershipLoss {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{:?}: no longer the leader: {self}", self.variant())
    }
}

impl Debug for PartitionEnd {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Reassigned => write!(f, "Reassigned: {self}"),
            Self::Left => write!(f, "Left: {self}"),
            Self::Lost(loss) => write!(f, "Lost({:?}): {self}", loss.variant()),
        }
    }
}

impl Debug for LockStatus {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Held => f.write_str("Held"),
            Self::InDoubt { valid_until } => f.debug_struct("InDoubt").field("valid_until", valid_until).finish(),
            Self::Lost(loss) => f.debug_tuple("Lost").field(&loss.variant()).finish(),
        }
    }
}

impl Debug for Leadership {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Standing => f.write_str("Standing"),
            Self::Leading(term) => f.debug_tuple("Leading").field(term).finish(),
            Self::Lost(token, loss) => f.debug_tuple("Lost").field(token).field(&loss.variant()).finish(),
            Self::Refused(error) => f.debug_tuple("Refused").field(error).finish(),
            Self::Over => f.write_str("Over"),
        }
    }
}

impl<T: Debug> Debug for LeadOutcome<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Done(result) => f.debug_tuple("Done").field(result).finish(),
            Self::Lost(loss) => f.debug_tuple("Lost").field(&loss.variant()).finish(),
        }
    }
}
