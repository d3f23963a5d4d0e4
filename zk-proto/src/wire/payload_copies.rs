//! Lets queued requests that borrow the same data share one copy of it.
//!
//! A program may start 5,000 writes of one borrowed megabyte. Each request must own its data, but
//! 5,000 copies would take 5 GB.

use alloc::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    vec::Vec,
};

use bytes::Bytes;

/// Below this size, sharing a copy takes about as much memory as making one.
const SHARE_FROM_BYTES: usize = 512;

/// The table starts anew at this size, so that the entries of freed copies cannot pile up.
const MAX_ENTRIES: usize = 4096;

/// Recent copies, by the address and length of their source. A copy is freed with its last request.
#[derive(Debug, Default)]
pub(crate) struct PayloadCopies(BTreeMap<(usize, usize), Weak<Vec<u8>>>);

impl PayloadCopies {
    /// Returns a copy of `data`, or `None` if it is too small to be worth sharing.
    #[cold]
    pub(crate) fn share(&mut self, data: &[u8]) -> Option<Bytes> {
        if data.len() < SHARE_FROM_BYTES {
            return None;
        }
        if self.0.len() == MAX_ENTRIES {
            self.clear();
        }
        let known = self.0.entry((data.as_ptr().addr(), data.len())).or_default();
        // The program may have put other data at this address since.
        let copy = known.upgrade().filter(|copy| **copy == data).unwrap_or_else(|| Arc::new(data.to_vec()));
        *known = Arc::downgrade(&copy);
        Some(Bytes::from_owner(SharedCopy(copy)))
    }

    /// Frees the table. Requests keep their copies.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

struct SharedCopy(Arc<Vec<u8>>);

impl AsRef<[u8]> for SharedCopy {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn a_buffer_shares_its_copy_only_while_its_content_is_the_same() {
        let mut copies = PayloadCopies::default();
        let mut buffer = vec![0; SHARE_FROM_BYTES];
        let first = copies.share(&buffer).unwrap();
        assert_eq!(copies.share(&buffer).unwrap().as_ptr(), first.as_ptr());

        buffer[SHARE_FROM_BYTES - 1] = 1;

        assert_eq!(copies.share(&buffer).unwrap(), buffer);
        assert_eq!(first, vec![0; SHARE_FROM_BYTES]);
    }
}
