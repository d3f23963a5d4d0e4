//! Starts and stops the processes of a fleet, as a routine event demands.

use std::{future::pending, ops::Range, time::Duration};

use futures_util::future::try_join_all;
use zk_proto::{Instant, client::Client};

use crate::{
    conditions::Condition,
    run::{Fallible, Run, close_client, with_background},
};

const SIZE: usize = 20;
const SIZE_BEFORE_SCALE_UP: usize = 5;
const SIZE_AFTER_SCALE_UP: usize = 100;

/// The time in which the first processes start and become idle, before the measurement.
const WARM_UP: Duration = Duration::from_secs(4);
/// The first processes start in the order of their numbers, as an earlier deploy would leave them.
const WARM_UP_STEP: Duration = Duration::from_millis(50);
/// The time from the start of the measurement to the event.
const LEAD_TIME: Duration = Duration::from_secs(2);
/// How long the measurement continues after the last process has started.
const AFTERMATH: Duration = Duration::from_secs(10);

/// The time between a start and a stop in a deploy. It is just below a partitioner's settle time.
const DEPLOY_STEP: Duration = Duration::from_millis(900);
const SCALE_UP_STEP: Duration = Duration::from_millis(200);
const DOWNSTREAM_FAILURE: Duration = Duration::from_secs(5);

/// When a process runs.
struct Lifetime {
    start: Instant,
    stop: Option<Instant>,
}

/// The schedule of a run. A process's number is its position in the order of starts.
pub(super) struct Fleet<'a> {
    run: &'a Run,
    lifetimes: Vec<Lifetime>,
    measured: Range<Instant>,
    downstream_failure: Option<Range<Instant>>,
}

impl<'a> Fleet<'a> {
    /// Plans the event that is the condition of `run`. The first processes start now.
    pub(super) fn new(run: &'a Run) -> Self {
        let now = run.now();
        let event = now + WARM_UP + LEAD_TIME;
        let after = |step: Duration, steps: usize| event + step * steps as u32;
        let from = |start| Lifetime { start, stop: None };
        let initial = |number: usize, stop| Lifetime { start: now + WARM_UP_STEP * number as u32, stop };
        let size = run.scaled(SIZE);
        let mut lifetimes = Vec::new();
        let mut downstream_failure = None;
        match run.condition {
            Condition::Deploy => {
                // Each new process starts before the oldest one stops.
                let stop = |number| Some(after(DEPLOY_STEP, 2 * number + 1));
                lifetimes.extend((0..size).map(|number| initial(number, stop(number))));
                lifetimes.extend((0..size).map(|number| from(after(DEPLOY_STEP, 2 * number))));
            }
            Condition::ScaleUp => {
                let added = run.scaled(SIZE_AFTER_SCALE_UP) - SIZE_BEFORE_SCALE_UP;
                lifetimes.extend((0..SIZE_BEFORE_SCALE_UP).map(|number| initial(number, None)));
                lifetimes.extend((0..added).map(|number| from(after(SCALE_UP_STEP, number))));
            }
            Condition::Downstream => {
                let recovery = event + DOWNSTREAM_FAILURE;
                downstream_failure = Some(event..recovery);
                lifetimes.push(initial(0, Some(recovery)));
                lifetimes.extend((1..size).map(|number| initial(number, None)));
                lifetimes.push(from(recovery + DEPLOY_STEP));
            }
            other => unreachable!("{other:?} is not a routine event"),
        }
        let last_start = lifetimes.last().map_or(event, |lifetime| lifetime.start);
        Self { run, lifetimes, measured: now + WARM_UP..last_start + AFTERMATH, downstream_failure }
    }

    pub(super) fn is_downstream_up(&self) -> bool {
        self.downstream_failure.as_ref().is_none_or(|failure| !failure.contains(&self.run.now()))
    }

    /// Returns the time until the event and its aftermath are over.
    pub(super) fn time_left(&self) -> Duration {
        self.measured.end.saturating_since(self.run.now())
    }

    /// Runs `process` with its own client and number for each process of the schedule. Starts
    /// `observe` together with the measurement, and ends when it does.
    pub(super) async fn run(
        &self,
        process: impl AsyncFn(&Client, usize) -> Fallible,
        observe: impl Future<Output = Fallible>,
    ) -> Fallible {
        let live = async |(number, lifetime): (usize, &Lifetime)| -> Fallible {
            self.run.sleep_until(lifetime.start).await;
            let client = self.run.connect_client().await?;
            let until_stopped = async {
                match lifetime.stop {
                    Some(stop) => self.run.sleep_until(stop).await,
                    None => pending().await,
                }
                Ok(())
            };
            // As in the guide's chapter on shutdown: the signal drops the work, and closes the client.
            with_background(process(&client, number), until_stopped).await?;
            close_client(&client).await
        };
        with_background(try_join_all(self.lifetimes.iter().enumerate().map(live)), async {
            self.run.sleep_until(self.measured.start).await;
            self.run.start_measuring();
            observe.await
        })
        .await
    }
}
