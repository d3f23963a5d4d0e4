//! Checks on deliveries and on what became of them.

use std::rc::Rc;

use zk_proto::{
    SessionId, Zxid, path,
    recipes::{Delivery, Item, LockStatus, Settled},
};

use super::{history::HeldClaim, script::Worker};
use crate::sim::recipes::common::content;

impl Worker {
    /// Returns the entries that a worker which has `seen` this transaction must know, and that were
    /// free all the time since. With the transactions that created them.
    fn free_since(&self, seen: Zxid) -> Vec<(String, Zxid)> {
        let history = self.history.borrow();
        self.base.process.oracle(|oracle| {
            let if_free = |entry: &str| {
                let node = oracle.node(entry).filter(|node| node.czxid <= seen)?;
                let is_entry = history.items.contains_key(&content(node.data.as_deref().unwrap_or_default()));
                let is_there = oracle.states(entry, seen, oracle.last()).iter().all(Option::is_some);
                let claims = oracle.states(&self.paths.claim(entry), seen, oracle.last());
                (is_entry && is_there && claims.iter().all(Option::is_none)).then(|| (entry.to_owned(), node.czxid))
            };
            oracle.children(&self.paths.entries).filter_map(if_free).collect()
        })
    }

    /// Checks that no earlier item of the same priority was free all the time.
    pub(super) fn check_order(&self, item: &Item, seen: Zxid) {
        // Where a name has a priority, it ends before the unique id or the number.
        let rank_bytes =
            if path::name(item.path()).starts_with("e-") { 12 } else { path::name(item.path()).len() - 10 };
        let is_alike = |entry: &str| path::name(entry).get(..rank_bytes) == path::name(item.path()).get(..rank_bytes);
        let skipped =
            self.free_since(seen).into_iter().find(|(entry, created)| *created < item.id() && is_alike(entry));
        if let Some((skipped, _)) = skipped {
            self.base.process.fail("order", format!("{} is delivered while {skipped} is free", item.path()));
        }
    }

    /// Checks that a take which found nothing was right: no item that the worker must have seen was
    /// free all the time.
    pub(super) fn check_nothing_was_free(&self, seen: Zxid) {
        if let Some((free, _)) = self.free_since(seen).first() {
            self.base.process.fail(
                "gives up",
                format!("nothing is found in {}, where {free} was free all the time", self.paths.queue),
            );
        }
    }

    /// Notes a delivery, and checks that no other worker holds or has finished the same item.
    /// Returns the number of the claim.
    pub(super) fn check_delivery(&self, delivery: &Rc<Delivery>) -> u64 {
        let process = &self.base.process;
        process.count("delivered");
        let (entry, claim, session) = (delivery.item().path(), delivery.claim(), delivery.session());
        let has_marker = process.oracle(|oracle| {
            let deed = oracle.node(claim).and_then(|node| oracle.deed(node.czxid));
            deed.is_some_and(|deed| deed.paths.iter().any(|path| path.contains("/marker-")))
        });
        if has_marker {
            process.count("claimed with a marker");
        }
        let mut history = self.history.borrow_mut();
        // Either worker may have lost its session without having learned of that yet.
        let is_alive =
            |session| process.oracle(|oracle| oracle.session(session).is_some_and(|life| life.ended.is_none()));
        // If an operator deleted the claim and claims are not counted, the former holder
        // acknowledges by the claim of the next one.
        let is_fenced = delivery.count().is_some() || !history.operator_deletes.contains(claim);
        // If names are reused and claims are counted, a new entry may get the data of an old one.
        // The worker then holds the new entry.
        let is_another = delivery.count().is_some()
            && process.oracle(|oracle| oracle.node(entry).is_some_and(|node| node.czxid != delivery.item().id()));
        let is_acked = history.acked.contains(&(entry.to_owned(), delivery.item().id()));
        if is_acked && is_fenced && !is_another && is_alive(session) {
            process.fail("delivered again", format!("{entry} was acked"));
        }
        let other = history.held.values().filter(|_| is_alive(session)).find(|other| {
            other.entry == entry && is_alive(other.session) && !matches!(other.delivery.status(), LockStatus::Lost(_))
        });
        if other.is_some_and(|other| !history.operator_deletes.contains(&other.claim)) {
            process.fail("two claims", format!("{entry} is held by two live sessions, one of them {session}"));
        }
        let text = content(&delivery.item().data());
        match history.items.get_mut(&text) {
            Some(item) if item.queue == self.paths.queue && (item.id.is_none() || item.id == delivery.item().key()) => {
                if std::mem::replace(&mut item.was_delivered, true) {
                    process.count("delivered again");
                }
            }
            _ => process.fail("content", format!("{entry} has {text:?}, which no process has put there")),
        }
        let number = history.number();
        let (claim, entry) = (claim.to_owned(), entry.to_owned());
        history.held.insert(number, HeldClaim { claim, entry, session, delivery: delivery.clone() });
        number
    }

    /// Notes an acknowledged entry, and checks that it is gone.
    pub(super) fn check_acked(&self, entry: String, id: Zxid) {
        let process = &self.base.process;
        process.count("acked");
        if process.oracle(|oracle| oracle.node(&entry).is_some_and(|node| node.czxid == id)) {
            process.fail("acked", format!("{entry} was acked, and is there"));
        }
        self.history.borrow_mut().acked.insert((entry, id));
    }

    /// Checks that an acknowledgement was refused for a reason: the session has ended, or an
    /// operator interfered. The phase of the world does not matter: the session may have ended
    /// earlier, without the client knowing.
    pub(super) fn check_refusal(&self, refused: &Settled, entry: &str, id: Zxid, claim: &str, session: SessionId) {
        let process = &self.base.process;
        let history = self.history.borrow();
        let is_over = process.oracle(|oracle| oracle.session(session).is_none_or(|life| life.ended.is_some()));
        let is_deleted = |path| history.operator_deletes.contains(path);
        let was_hidden = |path| process.oracle(|oracle| oracle.was_hidden_since(path, id));
        let (counter, is_allowed) = match refused {
            Settled::ClaimLost => ("ack refused", is_over || is_deleted(claim)),
            // After a lost reply, an ACL may hide whether the entry or the claim is gone.
            Settled::Unknown => ("acked perhaps", is_over || was_hidden(entry) || was_hidden(claim)),
            // A later holder or an operator has deleted the entry.
            Settled::Gone => ("acked, but gone", is_over || is_deleted(claim) || is_deleted(entry)),
            other => return process.fail("settled", format!("{other:?}")),
        };
        process.count(counter);
        process.ensure(is_allowed, "refused", || {
            format!("{entry}: {refused:?}, with {claim} in hand and {session} alive")
        });
    }
}
