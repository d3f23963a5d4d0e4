//! Rounds of jobs that run once, or once in each period.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use smol::future::or;
use zk_proto::{
    client::{Client, Error},
    recipes::{Turn, run_every, run_once},
};

use super::round::{Failure, Round, Verdict, check_equal};

/// The period that began in 1970 outlasts any run.
const PERIOD: Duration = Duration::from_hours(24 * 365 * 100);

pub(super) async fn once(round: &Round) -> Verdict {
    run_once(&round.actor, &round.path, async |_| Ok::<_, Error>(())).await?;
    round.linger().await?;
    run_once(&round.witness, &round.path, async |_| Err(Failure::Wrong("the job ran again".to_owned()))).await
}

pub(super) async fn periodic(round: &Round) -> Verdict {
    let runs = AtomicU32::new(0);
    let until_recorded = async {
        while runs.load(Ordering::Relaxed) == 0 || !round.actor.get_data(&round.path).await?.0.ends_with(b"done") {
            round.actor.sleep(Duration::from_millis(100)).await?;
        }
        Ok(())
    };
    or(count_runs(&round.actor, &round.path, &runs), until_recorded).await?;
    let by_actor = runs.load(Ordering::Relaxed);
    round.linger().await?;
    or(count_runs(&round.witness, &round.path, &runs), round.witness.sleep(Duration::from_secs(1))).await?;
    check_equal("the runs in this period", runs.load(Ordering::Relaxed), by_actor)
}

async fn count_runs(client: &Client, path: &str, runs: &AtomicU32) -> Result<(), Error> {
    let job = async |_: &Turn| {
        runs.fetch_add(1, Ordering::Relaxed);
        Ok::<_, Error>(())
    };
    run_every(client, path, PERIOD, job).await?
}
