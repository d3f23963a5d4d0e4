//! Tells recipes of the end of the client at once, whether or not the driver runs again.

use core::task::Waker;
use std::sync::Arc;

use super::{
    Client,
    state::{shared::Shared, slots::Key},
};

/// A waker that is woken when the client ends, unless this is dropped first. Does not keep the
/// session open.
#[derive(Debug)]
pub(crate) struct EndHook {
    shared: Arc<Shared>,
    key: Key,
}

impl EndHook {
    pub(crate) fn new(client: &Client, waker: Waker) -> Self {
        let shared = client.session_ref.shared.clone();
        let key = shared.lock().end_hooks.get_or_insert_default().insert(Some(waker));
        Self { shared, key }
    }
}

impl Drop for EndHook {
    fn drop(&mut self) {
        // The waker is dropped after the lock is released.
        let _waker = self.shared.lock().end_hooks.as_mut().and_then(|hooks| hooks.remove(self.key));
    }
}
