//! What the calls of a withdrawn handle return.

use crate::prelude::*;

pub(crate) const ENDED: Error = Error::Ended { end: End::Closed, sent: Sent::No };
