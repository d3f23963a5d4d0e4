//! Holds the lock through which the consumers of a queue take turns.
//!
//! A background task acquires and holds it, and releases it if the program stops polling the take.
//! The lock only saves wake-ups, so such a take continues without it when it is polled again.

use core::{mem, time::Duration};

use crate::{
    client::{Client, Error},
    recipes::{
        locks::lock::Lock,
        requests::session::{client_ended_error, sleep_while_open},
        tasks::{
            background_poll::BackgroundPoll,
            futures::{BoxFuture, first},
            observable::Observable,
        },
    },
};

/// How long a take may need to answer a probe. Only one consumer of a queue is probed at a time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Dropping it gives the next consumer its turn.
pub(super) struct ConsumerTurn {
    state: Observable<TurnState>,
    task: BoxFuture<'static, Option<()>>,
}

#[derive(Default)]
struct TurnState {
    acquired: Option<Result<(), Error>>,
    is_probed: bool,
}

impl ConsumerTurn {
    pub(super) async fn wait(client: &Client, lock: &Lock) -> Result<Self, Error> {
        let state = Observable::new(TurnState::default());
        let task = BackgroundPoll::start(client, Box::pin(hold(client.clone(), lock.clone(), state.clone())));
        let mut turn = Self { state, task: Box::pin(task.output()) };
        first! {
            acquired = turn.state.wait_for(|state| state.acquired.clone()) => acquired?,
            _ = &mut turn.task => turn.state.with(|state| state.acquired.take()).ok_or_else(|| client_ended_error(client))??,
        }
        Ok(turn)
    }

    /// Shows that the take is still polled.
    pub(super) async fn answer_probes(&self) -> ! {
        loop {
            self.state.wait_for(|state| state.is_probed.then_some(())).await;
            self.state.with(|state| state.is_probed = false);
        }
    }
}

async fn hold(client: Client, lock: Lock, state: Observable<TurnState>) {
    let guard = lock.acquire().await;
    state.update(|state| {
        state.acquired = Some(guard.as_ref().map(drop).map_err(Error::clone));
        true
    });
    while guard.is_ok() && !state.with(|state| state.is_probed) {
        state.update(|state| !mem::replace(&mut state.is_probed, true));
        if !sleep_while_open(&client, PROBE_TIMEOUT).await {
            return;
        }
    }
}
