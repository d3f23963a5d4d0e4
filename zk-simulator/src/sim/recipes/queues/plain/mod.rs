//! Queues whose items are removed when they are taken, in every layout.

mod checks;
mod history;
mod script;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use zk_proto::{
    client::{Builder, Client, Error, OnExpiry},
    recipes::{DelayQueue, PriorityLayout, PriorityQueue, Put, Queue, QueueLayout, Taken},
};

use super::{
    KEEPS_ABOVE,
    client::{QueueClient, TakeCalls},
};
use crate::sim::{
    Application, Oracle, Process, Rng, Violation, Workload,
    recipes::common::{PendingCalls, keep_container},
};
use history::{History, millis};
use script::Worker;

/// The queues of a world, one of each kind. Each world draws their layouts.
const FIFO: &str = "/queues/fifo";
const PRIORITY: &str = "/queues/priority";
const DELAY: &str = "/queues/delay";
const QUEUES: [&str; 3] = [FIFO, PRIORITY, DELAY];

const LAYOUTS: [QueueLayout; 4] = [QueueLayout::Native, QueueLayout::Simple, QueueLayout::Kazoo, QueueLayout::Curator];

const PRIORITY_LAYOUTS: [PriorityLayout; 3] = [PriorityLayout::Native, PriorityLayout::Curator, PriorityLayout::Kazoo];

/// Queues that clients put into and take from.
#[derive(Clone, Copy, Debug, Default)]
pub struct Queues;

impl Workload for Queues {
    fn name(&self) -> &'static str {
        "queues"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, mut rng: Rng) -> Box<dyn Application> {
        let rushes = rng.once_in(6);
        let (layout, priority_layout) = (rng.choose(&LAYOUTS), rng.choose(&PRIORITY_LAYOUTS));
        let keeps_above = rng.choose(&KEEPS_ABOVE);
        Box::new(QueueApp {
            history: Rc::default(),
            takes: PendingCalls::default(),
            layout,
            priority_layout,
            keeps_above,
            rushes,
            clock: None,
        })
    }
}

const COUNTERS: &[&str] = &[
    "put",
    "put perhaps",
    "put refused: full",
    "put given up",
    "put twice on demand",
    "taken",
    "taken perhaps",
    "taken after waiting",
    "tried and taken",
    "tried in vain",
    "not had in time",
    "take given up",
    "looked at the first",
    "put back",
    "deleted by an operator",
];

struct QueueApp {
    history: Rc<RefCell<History>>,
    takes: PendingCalls,
    layout: QueueLayout,
    priority_layout: PriorityLayout,
    keeps_above: usize,
    rushes: bool,
    /// A process, by which the application learns the time.
    clock: Option<Process>,
}

impl Application for QueueApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(8)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        self.clock.get_or_insert_with(|| process.clone());
        process.spawn(self.history.borrow().sessions.clone().note(process.number(), client.states()));
        let wall = Arc::default();
        for name in QUEUES {
            process.spawn(keep_container(process.clone(), client.clone(), name.to_owned()));
            let worker = || Worker {
                base: QueueClient {
                    process: process.clone(),
                    client: client.clone(),
                    takes: self.takes.clone(),
                    rushes: self.rushes,
                },
                history: self.history.clone(),
                wall: Arc::clone(&wall),
                name,
                queue: self.queue(name, &client, &wall),
            };
            if process.rng(|rng| rng.once_in(2)) {
                process.spawn(worker().put());
            }
            for _ in 0..process.rng(|rng| rng.below(3) + usize::from(self.rushes)) {
                process.spawn(worker().take());
            }
        }
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.history.borrow_mut().check(oracle)
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        let history = self.history.borrow();
        history.check_at_rest(oracle)?;
        let now_ms = self.clock.as_ref().map_or(0, |process| millis(process.now()));
        for name in QUEUES {
            if let (Some(process), Some(left)) = (self.takes.waiting_for(name), history.due(name, now_ms, oracle)) {
                let what = format!("client P{process} waits at {name}, where {left} is");
                return Err(Violation::new("liveness", what));
            }
        }
        Ok(())
    }

    fn killed(&mut self, process: u32) {
        self.history.borrow_mut().killed.insert(process);
        self.takes.killed(process);
    }
}

impl QueueApp {
    fn queue(&self, name: &'static str, client: &Client, wall: &Arc<AtomicU64>) -> AnyQueue {
        let fine = "the path is fine";
        let queue = match name {
            FIFO => AnyQueue::Fifo(Queue::new(client, name).expect(fine).layout(self.layout)),
            PRIORITY => AnyQueue::Priority(PriorityQueue::new(client, name).expect(fine).layout(self.priority_layout)),
            _ => {
                let wall = wall.clone();
                let clock = move || SystemTime::UNIX_EPOCH + Duration::from_nanos(wall.load(Ordering::Relaxed));
                AnyQueue::Delay(DelayQueue::new(client, name, clock).expect(fine))
            }
        };
        map!(queue, Fifo | Priority | Delay, queue => queue.keep_list_above(self.keeps_above))
    }
}

#[derive(Clone)]
enum AnyQueue {
    Fifo(Queue),
    Priority(PriorityQueue),
    Delay(DelayQueue),
}

impl AnyQueue {
    /// Puts an item. Its rank is a priority, or the time in milliseconds when it is due.
    async fn put(&self, rank: i64, data: &[u8]) -> Result<Put, Error> {
        match self {
            Self::Fifo(queue) => queue.put(data).await,
            Self::Priority(queue) => queue.put(i32::try_from(rank).unwrap_or(0), data).await,
            Self::Delay(queue) => {
                let due = Duration::from_millis(u64::try_from(rank).unwrap_or(0));
                queue.put(SystemTime::UNIX_EPOCH + due, data).await
            }
        }
    }
}

impl TakeCalls for AnyQueue {
    type Item = Taken;

    async fn try_take(&self) -> Result<Option<Taken>, Error> {
        each!(self, Fifo | Priority | Delay, queue => queue.try_take().await)
    }

    async fn take_timeout(&self, limit: Duration) -> Result<Option<Taken>, Error> {
        each!(self, Fifo | Priority | Delay, queue => queue.take_timeout(limit).await)
    }

    async fn take(&self) -> Result<Taken, Error> {
        each!(self, Fifo | Priority | Delay, queue => queue.take().await)
    }
}
