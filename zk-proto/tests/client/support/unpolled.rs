//! [`for_each_hold`] polls a future once, twice and so on, and then holds it.

use smol::future::{or, poll_fn};
use zk_proto::Limits;

use crate::prelude::*;

/// The limit of the send queue, and of the requests in flight.
const MAX_REQUESTS: usize = 4;

pub(crate) type LocalTask = Pin<Box<dyn Future<Output = ()>>>;

/// What happens at the last poll.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Nothing,
    FullSendQueue,
    Disconnect,
    Expiry,
}

/// When a future stops being polled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hold {
    pub(crate) polls: usize,
    pub(crate) event: Event,
}

pub(crate) fn with_small_limits(builder: Builder) -> Builder {
    let mut limits = Limits::default();
    limits.backlog_requests = MAX_REQUESTS;
    limits.in_flight_requests = MAX_REQUESTS;
    builder.limits(limits)
}

/// Runs `script` for each [`Hold`]. The script returns false if its future has too few polls.
pub(crate) fn for_each_hold(script: impl AsyncFn(&TestEnv, Hold) -> bool) {
    for event in [Event::Nothing, Event::FullSendQueue, Event::Disconnect, Event::Expiry] {
        let check = |hold| run_with(with_small_limits, async |env| script(&env, hold).await);
        let holds = (1..).take_while(|&polls| check(Hold { polls, event })).count();
        assert!(holds > 0, "the future is never pending");
    }
}

impl Hold {
    /// Polls `future` whenever it is woken, up to the last poll. Returns `None` if it completes, or
    /// is no longer woken.
    pub(crate) async fn poll(self, env: &TestEnv, mut future: LocalTask) -> Option<LocalTask> {
        let task_env = env.clone();
        let mut polls = 0;
        // In a task of its own, because the script is also polled without a wake-up.
        let task = env.spawn(async move {
            let is_pending = poll_fn(|cx| {
                polls += 1;
                if polls < self.polls {
                    return future.as_mut().poll(cx).map(|()| false);
                }
                Poll::Ready(self.last_poll(&task_env, &mut future, cx).is_pending())
            });
            is_pending.await.then_some(future)
        });
        let give_up = async {
            env.wait_for_retries().await;
            None
        };
        let held = or(task, give_up).await?;
        env.sleep_ms(1).await;
        env.heal_network();
        env.wait_for_retries().await;
        Some(held)
    }

    pub(crate) fn last_poll(self, env: &TestEnv, future: &mut LocalTask, cx: &mut Context<'_>) -> Poll<()> {
        match self.event {
            Event::Nothing => {}
            Event::FullSendQueue => (0..MAX_REQUESTS).for_each(|_| env.spawn(env.client.exists("/").send()).detach()),
            Event::Disconnect => env.cut_network(),
            Event::Expiry => env.expire(&env.client),
        }
        future.as_mut().poll(cx)
    }

    pub(crate) async fn assert_finishes<F: IntoFuture>(self, env: &TestEnv, what: &str, future: F) -> F::Output {
        env.timeout_ms(90_000, future).await.unwrap_or_else(|| panic!("{what} hangs: {self:?}"))
    }

    /// Asserts that the client can still read, write and lock. Then closes it.
    pub(crate) async fn assert_client_works(self, env: &TestEnv) {
        let client = &env.client;
        self.assert_finishes(env, "a write", client.set_data("/", b"")).await.unwrap();
        self.assert_finishes(env, "a sent read", client.exists("/").send()).await.unwrap();
        let lock = Lock::new(client, "/unrelated").unwrap().acl(&Acl::open());
        let guard = self.assert_finishes(env, "an acquire", lock.acquire()).await.unwrap();
        self.assert_finishes(env, "a release", guard.release()).await.unwrap();
        self.assert_finishes(env, "the close", client.close()).await.unwrap();
    }
}
