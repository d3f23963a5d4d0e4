//! The workload of `close`: if it returns `Ok`, the client has discarded nothing.
//!
//! Each process lives for a few rounds. It sends writes and drops their futures, puts items, and
//! stops its takes at random points. Then it closes its client, perhaps with a take that is neither
//! finished nor dropped.
//!
//! If `close` has succeeded, the committed history must show each of those writes, unless a server
//! has refused it. And each item that the process has deleted must have reached one of its takes,
//! or have been created again.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use zk_proto::{
    client::ErrorKind,
    path,
    recipes::{Queue, QueueLayout},
    session::WatchedEventKind,
};

use super::item_text;
use crate::sim::{
    Change, Oracle, Violation,
    check::refusal_log::CallScope,
    futures::cancel_after_polls,
    recipes::script::{Script, Worker},
    report::ensure,
};

/// One queue with UUIDs in its names, and one without.
const QUEUES: [(&str, QueueLayout); 2] = [("/native", QueueLayout::Native), ("/simple", QueueLayout::Simple)];

/// More polls than a take needs without faults.
const MAX_POLLS: usize = 7;

workload! {
    /// Clients that close while they have unobserved writes and unfinished takes.
    pub struct Closes;
    name: "closes",
    script: ClosingScript::default(),
    must_cover: ["taken", "put back", "closed", "closed beside a take", "close abandoned a write"],
}

#[derive(Default)]
struct ClosingScript {
    /// The processes whose `close` has succeeded.
    closed: RefCell<BTreeSet<u32>>,
    /// The items that each process has got from its takes.
    returned: RefCell<BTreeSet<(u32, String)>>,
    /// For each item that is not in a queue, the process that has deleted it.
    deleted_by: RefCell<BTreeMap<String, u32>>,
}

impl Script for ClosingScript {
    const CHECK: &'static str = "closes";

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().work_and_close());
    }

    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        if !QUEUES.iter().any(|(queue, _)| path::parent(&change.path) == Some(queue)) {
            return Ok(());
        }
        let mut deleted_by = self.deleted_by.borrow_mut();
        match change.kind {
            WatchedEventKind::NodeCreated => {
                _ = deleted_by.remove(&item_text(oracle.data_at(&change.path, change.zxid)))
            }
            WatchedEventKind::NodeDeleted => {
                let item = item_text(oracle.data_at(&change.path, zk_proto::Zxid(change.zxid.0 - 1)));
                let process = oracle.transaction(change.zxid).and_then(|delete| oracle.process_of(delete.session));
                deleted_by.extend(process.filter(|_| !item.is_empty()).map(|process| (item, process)));
            }
            _ => {}
        }
        Ok(())
    }

    fn check_at_rest(&self, _: &Oracle) -> Result<(), Violation> {
        self.deleted_by.borrow().iter().try_for_each(|(item, process)| {
            let is_returned = self.returned.borrow().contains(&(*process, item.clone()));
            ensure(is_returned || !self.closed.borrow().contains(process), Self::CHECK, || {
                format!("P{process} has closed without an error, but has lost the item {item}")
            })
        })
    }
}

/// A write whose future was dropped.
struct SentWrite {
    path: String,
    scope: CallScope,
}

impl Worker<ClosingScript> {
    async fn work_and_close(self) {
        let (path, layout) = self.choose(&QUEUES);
        let queue = Queue::new(&self.client, path).expect("the path is valid").layout(layout);
        let queue = if self.once_in(2) { queue.exact() } else { queue };
        let mut writes = Vec::new();
        let mut take = None;
        let mut taken = BTreeSet::new();

        for round in 0..self.random_between(1, 6) {
            drop(take.take());
            let name = format!("{}-{round}", self.process_number());
            _ = self.timeout_up_to_ms(5_000, queue.put(format!("<{name}>").as_bytes())).await;
            if self.once_in(2) {
                writes.push(self.send_write(format!("/sent-{name}")));
            }
            let call = take.insert(Box::pin(queue.take()));
            let polled = self.timeout_up_to_ms(5_000, cancel_after_polls(call, self.random_below(MAX_POLLS))).await;
            if let Ok(Some(result)) = polled {
                take = None;
                taken.extend(
                    result.ok().map(|taken| taken.into_item()).map(|item| (item_text(&item.data()), item.id())),
                );
            }
            // The driver continues the take meanwhile.
            _ = self.sleep_up_to_ms(self.choose(&[0, 20, 1_000])).await;
        }
        for (item, id) in taken {
            self.count("taken");
            self.count_if(self.oracle(|oracle| oracle.writes_of(item.as_bytes()).first() != Some(&id)), "put back");
            self.shared.returned.borrow_mut().insert((self.process_number(), item));
        }

        let take = take.filter(|_| self.once_in(2));
        if self.close_and_check(&writes).await {
            self.count_if(take.is_some(), "closed beside a take");
        }
    }

    fn send_write(&self, path: String) -> SentWrite {
        let scope = self.call_scope(&[&path]);
        drop(self.client.create(&path, b"").timeout(self.random_millis(100, 3_000)).send());
        SentWrite { path, scope }
    }

    /// Returns whether `close` has succeeded.
    async fn close_and_check(&self, writes: &[SentWrite]) -> bool {
        let _hang_guard = self.detect_hang("for close");
        let closed = self.client.close().await;
        self.note(|| format!("has closed with {closed:?}"));
        if let Err(error) = closed {
            let has_abandoned = matches!(error.kind(), ErrorKind::CloseIncomplete { abandoned_writes: 1.., .. });
            self.count_if(has_abandoned, "close abandoned a write");
            return false;
        }
        self.count("closed");
        self.shared.closed.borrow_mut().insert(self.process_number());
        for SentWrite { path, scope } in writes {
            let was_refused = self.net.borrow().checker.refusal_log().has_refused_any(scope);
            self.require(was_refused || self.committed_tree_has(path), || {
                format!("has closed without an error, but no server has got the create of {path}")
            });
        }
        true
    }
}
