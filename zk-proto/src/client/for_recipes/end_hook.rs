//! Wakes a task when the client ends permanently, even if the driver never runs again.

use std::{sync::Arc, task::Waker};

use crate::client::{
    Client,
    state::{shared::Shared, slots::Key},
};

/// Unregisters its waker when dropped. Does not keep the session open.
#[derive(Debug)]
pub(crate) struct EndHook {
    shared: Arc<Shared>,
    key: Key,
}

impl EndHook {
    pub(crate) fn new(client: &Client, waker: Waker) -> Self {
        let shared = client.session_ref.shared.clone();
        let key = shared.lock().recipes.end_hooks.get_or_insert_default().insert(Some(waker));
        Self { shared, key }
    }
}

impl Drop for EndHook {
    fn drop(&mut self) {
        // The waker is dropped after the lock is released.
        let _waker = self.shared.lock().recipes.end_hooks.as_mut().and_then(|hooks| hooks.remove(self.key));
    }
}
