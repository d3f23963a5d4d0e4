//! Unique numbers, taken in blocks.

use std::{num::NonZeroU32, ops::Range};

use super::AtomicNumber;
use crate::client::{Error, ErrorKind};

/// Allocates unique numbers without a write for each. Works beside Curator's `CachedAtomicLong`,
/// and with [`NumberLayout::CuratorInt`](super::NumberLayout::CuratorInt) beside
/// `CachedAtomicInteger`.
///
/// It takes blocks of numbers from an [`AtomicNumber`] and returns them from memory. For a block of
/// 100, it raises the number from 0 to 101, and returns 1 to 100. It leaves out both ends, because
/// other programs may use the number before or after their own addition as an id.
///
/// ```
/// use std::num::NonZeroU32;
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{AtomicNumber, IdAllocator};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let numbers = AtomicNumber::new(&client, "/orders/next")?;
/// let mut ids = IdAllocator::new(numbers, NonZeroU32::new(100).unwrap());
/// let first = ids.take().await?;
/// let second = ids.take().await?;
/// assert!(first < second);
/// # Ok(())
/// # }
/// ```
///
/// The numbers of one `IdAllocator` increase. The unused numbers of its current block are lost
/// when it is dropped, and a block is lost when the client cannot find out whether it was taken. So
/// there are gaps, but never the same number twice, as long as every client only adds to the
/// number. When the server [refuses](crate::recipes#when-the-server-refuses), no block is taken.
///
/// If the stored number decreases, for example after a restore from a backup, the allocator uses up
/// its block and then [fails](ErrorKind::WentBack). It can detect this only if the stored number
/// is below the end of its own last block. A new allocator, or one whose last block is older than
/// the backup, returns ids that other allocators have already returned.
#[doc(alias = "CachedAtomicLong", alias = "CachedAtomicInteger")]
#[derive(Debug)]
pub struct IdAllocator {
    number: AtomicNumber,
    block: NonZeroU32,
    /// The unused numbers of the last block. The next block must not begin before `left.end`.
    left: Range<i64>,
    /// Whether the stored number was below the end of the last block when it was last seen.
    went_back: bool,
}

impl IdAllocator {
    /// Creates an allocator that takes `block` numbers at a time. Sends nothing yet.
    pub fn new(number: AtomicNumber, block: NonZeroU32) -> Self {
        // The empty range ends at `i64::MIN`, so the first block may begin anywhere.
        Self { number, block, left: i64::MIN..i64::MIN, went_back: false }
    }

    /// Returns the next number. The first is one above that in the node, or 1 if there is no node.
    ///
    /// Dropping the future loses at most one block. Each addition with an unknown outcome also
    /// loses at most one block, and the call then retries. The retry policy's deadline limits each
    /// addition, not the whole call.
    ///
    /// # Errors
    ///
    /// As [`AtomicNumber::add`]; [`ErrorKind::GaveUp`] when the number's
    /// [policy](AtomicNumber::retry) has given up because other clients kept changing it;
    /// [`ErrorKind::WentBack`] until the number is at least the end of the last block again.
    pub async fn take(&mut self) -> Result<i64, Error> {
        let taken = self.take_next().await;
        taken.map_err(self.number.update.at("IdAllocator::take"))
    }

    async fn take_next(&mut self) -> Result<i64, Error> {
        loop {
            if let Some(id) = self.left.next() {
                return Ok(id);
            }
            // After `WentBack`, only read the number until it has recovered. If each failing call
            // added a block, those additions would eventually hide the decrease.
            if self.went_back {
                self.detect_decrease(self.number.get().await?)?;
            }
            match self.number.add(i64::from(self.block.get()) + 1).await {
                Ok(counted) => {
                    self.detect_decrease(counted.before)?;
                    // `before` is below `after`, so this cannot overflow.
                    self.left = counted.before + 1..counted.after;
                }
                // If the block was taken, its numbers stay unused.
                Err(error) if *error.kind() == ErrorKind::Lost => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Records whether `found`, the stored number, is below the end of the last block, and fails if
    /// so.
    fn detect_decrease(&mut self, found: i64) -> Result<(), Error> {
        let expected = self.left.end;
        self.went_back = found < expected;
        if self.went_back { Err(ErrorKind::WentBack { expected, found }.into()) } else { Ok(()) }
    }
}
