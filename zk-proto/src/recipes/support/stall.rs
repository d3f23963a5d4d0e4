//! Waits until a stalled server can no longer deliver a [late](super::late) write.
//!
//! This is the last resort, for a write that no repeat can make fail. No condition tells a node
//! from a later one of the same name, so that node must not appear while the write can land.

use core::time::Duration;

use super::session::sleep_while_open;
use crate::{client::Client, session::late_writes::WriteMark};

/// The usual `syncLimit` and one more tick. Other clients wait too, so this has less reserve than
/// the clean-up in the background.
const USUAL_STALL: Duration = Duration::from_secs(12);

/// Waits if a write since `mark` [may land late](Client::may_land_late), but not once the client is
/// asked to close. Returns whether it has waited, so that earlier reads are out of date.
pub(crate) async fn wait_out_stall(client: &Client, mark: WriteMark) -> bool {
    let Some(lost) = client.late_write_lost_at(mark) else { return false };
    let left = (lost + USUAL_STALL).saturating_since(client.driver_time());
    if left.is_zero() {
        return false;
    }
    Box::pin(sleep_while_open(client, left)).await;
    true
}
