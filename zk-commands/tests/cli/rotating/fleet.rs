//! Clients that keep using a lock, an election, discovery and a work queue.

use std::{assert_matches, collections::VecDeque, sync::Mutex, time::Instant};

use tokio::{task::JoinSet, time::sleep};
use zk_proto::recipes::{
    LeaderLatch, Lock, WorkQueue,
    discovery::{Discovery, ServiceInstance, ServiceRegistration},
};
use zk_testing::ensemble::Server;
use zk_tokio::{Error, ErrorCode};

use super::{
    page::Step,
    site::{Site, Violation},
};
use crate::prelude::*;

/// Two suffice to run old and new settings side by side.
const SIZE: usize = 2;
/// How long a round holds its lock, term or item, and the pause after it.
const PACE: Duration = Duration::from_millis(50);
/// Items that wait in the queue, so that clients take what others have put before a step.
const BACKLOG: usize = 10;
const STALL_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct Fleet {
    /// The oldest comes first.
    instances: VecDeque<Instance>,
    started: usize,
    pub(super) site: Site,
}

impl Fleet {
    pub(super) fn start(site: Site) -> Self {
        let mut fleet = Self { instances: VecDeque::new(), started: 0, site };
        for _ in 0..SIZE {
            fleet.add_instance().unwrap();
        }
        let queue = queue(&fleet.instances[0].client).unwrap();
        for _ in 0..BACKLOG {
            fleet.site.runtime.block_on(queue.put(b"mail")).unwrap();
        }
        fleet.wait_for_progress().unwrap();
        fleet
    }

    /// Deploys the step's settings or runs its commands. Returns what these have printed.
    pub(super) fn apply(&mut self, step: &Step) -> Result<String, Violation> {
        let printed = self.site.apply(step)?;
        if step.block("toml").is_some() {
            self.deploy()?;
        } else {
            self.wait_for_progress()?;
        }
        Ok(printed)
    }

    pub(super) fn apply_all<'a>(&mut self, steps: impl IntoIterator<Item = &'a Step>) -> Result<(), Violation> {
        steps.into_iter().try_for_each(|step| self.apply(step).map(drop))
    }

    /// Restarts one client after the other with the site's settings.
    pub(super) fn deploy(&mut self) -> Result<(), Violation> {
        for _ in 0..SIZE {
            let oldest = self.instances.pop_front().unwrap();
            self.site.runtime.block_on(oldest.stop())?;
            self.add_instance()?;
            self.wait_for_progress()?;
        }
        Ok(())
    }

    pub(super) fn restart(&self, server: &Server) -> Result<(), Violation> {
        server.stop().unwrap();
        server.start_again().unwrap();
        self.wait_for_progress()
    }

    /// See [`Site::check_closed_to`].
    pub(super) fn check_closed_to(&self, outsider: &str) -> Result<(), Violation> {
        self.clients().try_for_each(|client| self.site.check_closed_to(outsider, client))?;
        self.wait_for_progress()
    }

    pub(super) fn clients(&self) -> impl Iterator<Item = &Client> {
        self.instances.iter().map(|instance| &instance.client)
    }

    fn add_instance(&mut self) -> Result<(), Violation> {
        let client = self.site.client()?;
        let _context = self.site.runtime.enter();
        self.instances.push_back(Instance::start(client, &self.started.to_string()));
        self.started += 1;
        Ok(())
    }

    /// Waits until each client has begun and completed a round of each recipe.
    fn wait_for_progress(&self) -> Result<(), Violation> {
        for instance in &self.instances {
            instance.tally.lock().unwrap().rounds.values_mut().for_each(|rounds| *rounds = 0);
        }
        let deadline = Instant::now() + STALL_TIMEOUT;
        loop {
            self.instances.iter().try_for_each(Instance::check)?;
            let waiting: Vec<_> = self.instances.iter().flat_map(Instance::waiting_recipes).collect();
            if waiting.is_empty() {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(Violation::Stalled(waiting.join(", ")));
            }
            thread::sleep(PACE);
        }
    }
}

#[derive(Default)]
struct Tally {
    /// Completed rounds, by recipe.
    rounds: BTreeMap<&'static str, u32>,
    errors: Vec<String>,
}

struct Instance {
    client: Client,
    tally: Arc<Mutex<Tally>>,
    tasks: JoinSet<()>,
    _registration: ServiceRegistration,
}

impl Instance {
    fn start(client: Client, id: &str) -> Self {
        let registration = discovery(&client).unwrap().register(&ServiceInstance::new("orders", id).port(1)).unwrap();
        let mut instance = Self { client, tally: Arc::default(), tasks: JoinSet::new(), _registration: registration };
        instance.repeat("configuration", read_configuration);
        instance.repeat("lock", hold_lock);
        instance.repeat("election", lead);
        instance.repeat("discovery", discover_all);
        instance.repeat("work queue", put_and_work);
        instance
    }

    fn repeat<F: Future<Output = Result<(), Error>> + Send + 'static>(
        &mut self,
        recipe: &'static str,
        round: fn(Client) -> F,
    ) {
        let client = self.client.clone();
        let tally = self.tally.clone();
        tally.lock().unwrap().rounds.insert(recipe, 0);
        self.tasks.spawn(async move {
            loop {
                match round(client.clone()).await {
                    Ok(()) => *tally.lock().unwrap().rounds.entry(recipe).or_default() += 1,
                    // A restart of the server fails the writes in flight.
                    Err(error) if *error.kind() == ErrorKind::Lost => {}
                    Err(error) => tally.lock().unwrap().errors.push(format!("{recipe}: {error}")),
                }
                sleep(PACE).await;
            }
        });
    }

    /// The first round that ends may have begun before the step, so each recipe needs two.
    fn waiting_recipes(&self) -> Vec<&'static str> {
        self.tally.lock().unwrap().rounds.iter().filter(|(_, rounds)| **rounds < 2).map(|(recipe, _)| *recipe).collect()
    }

    fn check(&self) -> Result<(), Violation> {
        if let Some(error) = self.tally.lock().unwrap().errors.first() {
            return Err(Violation::Refused(error.clone()));
        }
        // Recipes retry some refused requests in the background, so no call returns these errors.
        let errors = self.client.metrics().server_errors;
        match errors.iter().find(|(code, _)| matches!(code, ErrorCode::NoAuth | ErrorCode::InvalidAcl)) {
            Some((code, count)) => Err(Violation::Refused(format!("{count} requests: {code}"))),
            None => Ok(()),
        }
    }

    async fn stop(mut self) -> Result<(), Violation> {
        self.tasks.shutdown().await;
        // The shutdown may have interrupted a put, which closing may then abandon.
        if let Err(error) = self.client.close().await {
            assert_matches!(error.kind(), ErrorKind::CloseIncomplete { is_confirmed: true, .. }, "{error}");
        }
        self.check()
    }
}

fn discovery(client: &Client) -> Result<Discovery, Error> {
    Discovery::new(client, "/services")
}

pub(super) fn queue(client: &Client) -> Result<WorkQueue, Error> {
    WorkQueue::new(client, "/mails")
}

async fn read_configuration(client: Client) -> Result<(), Error> {
    client.get_data("/config").await.map(drop)
}

async fn hold_lock(client: Client) -> Result<(), Error> {
    let guard = Lock::new(&client, "/locks/job")?.acquire().await?;
    sleep(PACE).await;
    guard.release().await
}

async fn lead(client: Client) -> Result<(), Error> {
    let candidate = LeaderLatch::new(&client, "/leader")?.campaign();
    candidate.lead(|_| sleep(PACE)).await.map(drop)
}

async fn discover_all(client: Client) -> Result<(), Error> {
    let directory = discovery(&client)?.directory("orders")?;
    let mut view = directory.synced().await?;
    while view.len() < SIZE {
        view = directory.changed(&view).await?;
    }
    Ok(())
}

pub(super) async fn put_and_work(client: Client) -> Result<(), Error> {
    let queue = queue(&client)?;
    queue.put(b"mail").await?;
    let delivery = queue.take().await?;
    sleep(PACE).await;
    delivery.ack().await
}
