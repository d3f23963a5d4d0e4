//! What the calls of a withdrawn handle return.

use crate::prelude::*;

pub(crate) const ENDED: ErrorKind = ErrorKind::Ended { end: End::Closed, sent: Sent::No };
