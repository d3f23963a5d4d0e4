//! Puts the state of a `Cluster` behind a mutex, and runs the task that handles its timeouts.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Sleep, sleep};
use zk_proto::Instant;

use super::ClusterState;
use crate::{server::Server, tokio::recording::Recording};

/// tokio's clock, from the start of a cluster.
#[derive(Clone, Copy)]
pub(in crate::tokio::cluster) struct Clock(tokio::time::Instant);

impl Clock {
    pub(in crate::tokio::cluster) fn origin(self) -> tokio::time::Instant {
        self.0
    }

    pub(in crate::tokio::cluster) fn now(self) -> Instant {
        Instant::ORIGIN + self.0.elapsed()
    }

    /// Sets `timer` to `deadline`, and polls it.
    pub(in crate::tokio::cluster) fn poll_until(
        self,
        mut timer: Pin<&mut Sleep>,
        cx: &mut Context<'_>,
        deadline: Instant,
    ) -> Poll<()> {
        let deadline = self.0 + Duration::from_nanos(deadline.as_nanos());
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.poll(cx)
    }
}

pub(in crate::tokio::cluster) struct Shared {
    pub(in crate::tokio::cluster) clock: Clock,
    state: Mutex<ClusterState>,
}

impl Shared {
    /// Starts the server's clock, and the task for its timeouts.
    pub(in crate::tokio::cluster) fn start(server: Server, recording: Option<Arc<Recording>>) -> Arc<Self> {
        let clock = Clock(tokio::time::Instant::now());
        let shared = Arc::new(Self { clock, state: Mutex::new(ClusterState::new(server, clock, recording)) });
        let timer = sleep(Duration::ZERO);
        tokio::spawn(handle_timeouts(Arc::downgrade(&shared), clock, timer));
        shared
    }

    pub(in crate::tokio::cluster) fn lock(&self) -> MutexGuard<'_, ClusterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Calls `handle_timer` at each deadline, until the cluster is dropped.
async fn handle_timeouts(cluster: Weak<Shared>, clock: Clock, timer: Sleep) {
    let mut timer = pin!(timer);
    poll_fn(|cx| {
        while let Some(shared) = cluster.upgrade() {
            // The state keeps the waker, to wake this task for a new or earlier deadline.
            let Some(deadline) = shared.lock().handle_timer(cx.waker()) else { return Poll::Pending };
            ready!(clock.poll_until(timer.as_mut(), cx, deadline));
        }
        Poll::Ready(())
    })
    .await;
}
