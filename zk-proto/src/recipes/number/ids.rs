//! Unique numbers, taken in blocks.

use std::{num::NonZeroU32, ops::Range};

use super::{AtomicNumber, NumberError};
use crate::recipes::update::Outcome;

/// Allocates unique numbers without a write for each. Beside Curator's `CachedAtomicLong`, it
/// repeats ids unless you set [`stores_last_used`](Self::stores_last_used). `CachedAtomicInteger`
/// also needs [`NumberLayout::CuratorInt`](super::NumberLayout::CuratorInt).
///
/// It takes blocks of numbers from an [`AtomicNumber`] and returns them from memory. By default,
/// the node holds the next free number.
///
/// ```
/// use std::num::NonZeroU32;
/// # use zk_proto::client::Client;
/// # use zk_proto::recipes::{AtomicNumber, IdAllocator, NumberError};
/// # async fn example(client: Client) -> Result<(), NumberError> {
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
/// its block and then [fails](NumberError::WentBack). It can detect this only if the stored number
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
    /// Whether each id is one above its number in `left`.
    stores_last_used: bool,
}

impl IdAllocator {
    /// Creates an allocator that takes `block` numbers at a time. Sends nothing yet.
    pub fn new(number: AtomicNumber, block: NonZeroU32) -> Self {
        // The empty range ends at `i64::MIN`, so the first block may begin anywhere.
        Self { number, block, left: i64::MIN..i64::MIN, went_back: false, stores_last_used: false }
    }

    /// Treats the number in the node as the last id that was used, not as the next free one. Set
    /// this if other programs take the number after an addition as their id: Curator's
    /// `postValue()`, kazoo's `post_value`, or the `after` of [`AtomicNumber::add`].
    ///
    /// **All users of the node must agree.** Otherwise, an allocator without this option repeats
    /// the last id of the block before its own. That includes a rolling deploy that adds the
    /// option.
    pub fn stores_last_used(mut self) -> Self {
        self.stores_last_used = true;
        self
    }

    /// Returns the next number. The first is the one in the node, or 0 if there is no node yet.
    /// With [`stores_last_used`](Self::stores_last_used), it is one higher.
    ///
    /// Dropping the future loses at most one block. Each addition with an unknown outcome also
    /// loses at most one block, and the call then retries. The retry policy's deadline limits each
    /// addition, not the whole call.
    ///
    /// # Errors
    ///
    /// As [`AtomicNumber::add`]; [`NumberError::GaveUp`] when the number's
    /// [policy](AtomicNumber::retry) has given up because other clients kept changing it;
    /// [`NumberError::WentBack`] until the number is at least the end of the last block again.
    pub async fn take(&mut self) -> Result<i64, NumberError> {
        loop {
            if let Some(id) = self.left.next() {
                // `id` is below `left.end`, so this cannot overflow.
                return Ok(id + i64::from(self.stores_last_used));
            }
            // After `WentBack`, only read the number until it has recovered. If each failing call
            // added a block, those additions would eventually hide the decrease.
            if self.went_back {
                self.detect_decrease(self.number.get().await?)?;
            }
            match self.number.add(i64::from(self.block.get())).await? {
                Outcome::Applied(counted) => {
                    self.detect_decrease(counted.before)?;
                    self.left = counted.before..counted.after;
                }
                Outcome::NotApplied(_) => return Err(NumberError::GaveUp),
                // If the block was taken, its numbers stay unused.
                Outcome::Unknown => {}
            }
        }
    }

    /// Records whether `found`, the stored number, is below the end of the last block, and fails if
    /// so.
    fn detect_decrease(&mut self, found: i64) -> Result<(), NumberError> {
        let expected = self.left.end;
        self.went_back = found < expected;
        if self.went_back { Err(NumberError::WentBack { expected, found }) } else { Ok(()) }
    }
}
