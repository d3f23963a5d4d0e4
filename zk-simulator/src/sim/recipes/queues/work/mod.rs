//! Work queues: workers claim items, finish or abandon them, lose their claims, and learn late of
//! that.

mod checks;
mod history;
mod script;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use zk_proto::{
    client::{Builder, Client, Error, OnExpiry},
    path,
    recipes::{Delivery, IdQueue, WorkLayout, WorkQueue},
};

use super::{
    KEEPS_ABOVE,
    client::{QueueClient, TakeCalls},
};
use crate::sim::{
    Application, Oracle, Process, Rng, Violation, Workload,
    recipes::common::{PendingCalls, keep_container},
};
use history::History;
use script::Worker;

/// A plain work queue, and one with ids for its items.
const PLAIN: &str = "/work/plain";
const WITH_IDS: &str = "/work/ids";
const QUEUES: [&str; 2] = [PLAIN, WITH_IDS];

const LAYOUTS: [WorkLayout; 4] =
    [WorkLayout::Native, WorkLayout::Kazoo, WorkLayout::Curator, WorkLayout::CuratorPriority];

/// Work queues, which deliver items at least once.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkQueues;

impl Workload for WorkQueues {
    fn name(&self) -> &'static str {
        "work-queues"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, mut rng: Rng) -> Box<dyn Application> {
        let most_claims = rng.once_in(2).then_some(2);
        let (layout, keeps_above) = (rng.choose(&LAYOUTS), rng.choose(&KEEPS_ABOVE));
        let paths = QUEUES.map(|queue| QueuePaths::new(queue, layout));
        let history = Rc::new(RefCell::new(History::new(paths, most_claims)));
        // Workers that count claims try one item at a time, however many compete.
        let rushes = most_claims.is_none() && rng.once_in(3);
        Box::new(WorkQueueApp { rushes, history, takes: PendingCalls::default(), layout, keeps_above, most_claims })
    }
}

const COUNTERS: &[&str] = &[
    "put",
    "put perhaps",
    "put several",
    "put given up",
    "delivered",
    "delivered again",
    "claimed with a marker",
    "tried and taken",
    "tried in vain",
    "not had in time",
    "take given up",
    "acked",
    "ack refused",
    "acked perhaps",
    "acked, but gone",
    "nacked",
    "dropped",
    "requeued",
    "lost: Presumed",
    "lost: SessionOver",
    "lost: Removed",
    "diverted",
    "removed by id",
    "claim deleted by an operator",
    "item deleted by an operator",
];

/// The paths of the nodes of a queue.
#[derive(Clone)]
struct QueuePaths {
    queue: &'static str,
    entries: String,
    claims: String,
    dead: String,
}

impl QueuePaths {
    fn new(queue: &'static str, layout: WorkLayout) -> Self {
        match layout {
            WorkLayout::Native | WorkLayout::Kazoo if queue == PLAIN => Self {
                queue,
                entries: format!("{queue}/entries"),
                claims: format!("{queue}/taken"),
                dead: format!("{queue}-dead/entries"),
            },
            _ => Self {
                queue,
                entries: queue.to_owned(),
                claims: format!("{queue}-claims"),
                dead: format!("{queue}-dead"),
            },
        }
    }

    fn claim(&self, entry: &str) -> String {
        format!("{}/{}", self.claims, path::name(entry))
    }
}

struct WorkQueueApp {
    history: Rc<RefCell<History>>,
    takes: PendingCalls,
    layout: WorkLayout,
    keeps_above: usize,
    rushes: bool,
    /// How often an item is claimed before it is diverted to the dead letters.
    most_claims: Option<u32>,
}

impl Application for WorkQueueApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(8)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        let sessions = self.history.borrow().sessions.clone();
        process.spawn(sessions.note(process.number(), client.states()));
        for name in QUEUES {
            let paths = QueuePaths::new(name, self.layout);
            for container in [&paths.entries, &paths.claims] {
                process.spawn(keep_container(process.clone(), client.clone(), container.clone()));
            }
            let worker = Worker {
                base: QueueClient {
                    process: process.clone(),
                    client: client.clone(),
                    takes: self.takes.clone(),
                    rushes: self.rushes,
                },
                history: self.history.clone(),
                paths,
                queue: self.queue(name, &client),
            };
            if process.rng(|rng| rng.once_in(2)) {
                process.spawn(worker.clone().put());
            }
            for _ in 0..process.rng(|rng| rng.below(3) + usize::from(self.rushes)) {
                process.spawn(worker.clone().work());
            }
        }
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.history.borrow_mut().check(oracle)
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.history.borrow().check_at_rest(&self.takes, oracle)
    }

    fn killed(&mut self, process: u32) {
        self.takes.killed(process);
        self.history.borrow_mut().killed(process);
    }
}

impl WorkQueueApp {
    fn queue(&self, name: &str, client: &Client) -> AnyQueue {
        let fine = "the path is fine";
        let queue = match name {
            PLAIN => AnyQueue::Plain(WorkQueue::new(client, name).expect(fine).layout(self.layout)),
            _ => AnyQueue::Ids(IdQueue::new(client, name).expect(fine)),
        };
        let queue = map!(queue, Plain | Ids, queue => queue.keep_list_above(self.keeps_above));
        match self.most_claims {
            Some(most) => map!(queue, Plain | Ids, queue => queue.divert_after(most)),
            None => queue,
        }
    }
}

#[derive(Clone)]
enum AnyQueue {
    Plain(WorkQueue),
    Ids(IdQueue),
}

impl TakeCalls for AnyQueue {
    type Item = Delivery;

    async fn try_take(&self) -> Result<Option<Delivery>, Error> {
        each!(self, Plain | Ids, queue => queue.try_take().await)
    }

    async fn take_timeout(&self, limit: Duration) -> Result<Option<Delivery>, Error> {
        each!(self, Plain | Ids, queue => queue.take_timeout(limit).await)
    }

    async fn take(&self) -> Result<Delivery, Error> {
        each!(self, Plain | Ids, queue => queue.take().await)
    }
}
