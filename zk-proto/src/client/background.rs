//! Background tasks, which the driver polls, and the client that they use.

use core::{future::Future, ops::Deref};
use std::sync::Arc;

use super::{
    handle::{Caller, Client},
    state::{
        shared::{RefKind, SessionRef},
        task_queue::BoxedTask,
    },
};

/// The [`Client`] that [`Client::spawn`] passes to a background task. It works like any other
/// client, but does not keep the session open.
///
/// The session starts to close when the program has dropped its last client, watcher and unfinished
/// request. Background tasks then get a short time to finish, in which they can still make
/// requests: see [`Config::close_timeout`](crate::Config::close_timeout).
#[derive(Clone, Debug)]
pub struct Background(pub(super) Client);

#[cfg(feature = "recipes")]
impl Background {
    /// Returns a client without a chroot, for a task that all recipes share.
    pub(super) fn for_recipes(shared: Arc<super::state::shared::Shared>) -> Self {
        let session_ref = Arc::new(SessionRef { shared, kind: RefKind::Background, request_timeout: None });
        Self(Client { caller: Caller::RecipeTask, ..Client::new(session_ref, crate::Chroot::default()) })
    }
}

impl Deref for Background {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.0
    }
}

impl Client {
    /// Runs a future as a background task, which the client's driver polls.
    ///
    /// `work` creates the future from a [`Background`] client, which does not keep the session
    /// open. If the client has ended permanently, the future is dropped at once.
    ///
    /// The future must not block or compute for long, because the driver does no IO while it polls
    /// the future.
    pub fn spawn<F>(&self, work: impl FnOnce(Background) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // Mark a recipe's requests as background work, whose failures are logged at a lower level.
        let caller = match self.caller {
            Caller::User => Caller::User,
            Caller::Recipe | Caller::RecipeTask => Caller::RecipeTask,
        };
        let request_timeout = self.session_ref.request_timeout;
        let session_ref =
            SessionRef { shared: self.session_ref.shared.clone(), kind: RefKind::Background, request_timeout };
        let background =
            Background(Self { session_ref: Arc::new(session_ref), root: self.root.clone(), caller, ..*self });
        // Dropping a future may take the lock that `with` holds. So the closure below only borrows
        // this `Option`, and a rejected future is dropped after it.
        let mut future: Option<BoxedTask> = Some(Box::pin(work(background)));
        self.session_ref.shared.with(|state, wakes| {
            if state.permanent_end().is_none() {
                state.task_queue.add(future.take().expect("it is added once"));
                state.wake_driver(wakes);
            }
        });
    }
}
