//! Writes.

use std::time::Duration;

use zk_proto::{
    Zxid,
    code::CreateMode,
    request::{Create2, Op, OpResult, Version},
};

use super::{Actor, calls::KnownBeforeCall};

impl Actor {
    pub(super) async fn create(&self, path: &str) {
        let payload = self.payload();
        let (kind, number) = self.process.rng(|rng| (rng.below(10), rng.below(3)));
        let below = if path == "/" { format!("/n{number}") } else { format!("{path}/n{number}") };
        let client = &self.client;
        let (path, call) = match kind {
            0..=3 => (path, client.create(path, payload.clone())),
            4 => (path, client.create(path, payload.clone()).ephemeral()),
            5 => (&below[..], client.create(&below, payload.clone()).ephemeral().sequential()),
            6 => (&below[..], client.create(&below, payload.clone()).sequential()),
            7 => (path, client.create(path, payload.clone()).container()),
            8 => (&below[..], client.create(&below, payload.clone()).ttl(Duration::from_millis(700))),
            _ => (&below[..], client.create(&below, payload.clone()).ephemeral()),
        };
        let mode = self.mode();
        if let Some((created, stat)) = self.write(format!("create {path}"), &payload, call, mode).await {
            self.check_shown(&created, Some(&stat), Some(&payload), &KnownBeforeCall { session: None, zxid: Zxid(0) });
        }
    }

    pub(super) async fn set_data(&self, path: &str) {
        let payload = self.payload();
        let version = self.process.rng(|rng| rng.once_in(3).then(|| rng.below(4)));
        let call = self.client.set_data(path, payload.clone());
        let (what, call) = match version.and_then(|version| i32::try_from(version).ok()) {
            Some(version) => (format!("set {path} at version {version}"), call.version(version)),
            None => (format!("set {path}"), call),
        };
        let before = self.before();
        if let Some(stat) = self.write(what, &payload, call, self.mode()).await {
            self.check_shown(path, Some(&stat), Some(&payload), &before);
        }
    }

    pub(super) async fn delete(&self, path: &str) {
        let version = self.process.rng(|rng| if rng.once_in(3) { Version::from(1) } else { Version::Any });
        let call = self.client.delete(path).version(version);
        self.call(&format!("delete {path}"), call, self.mode()).await;
    }

    pub(super) async fn multi(&self, path: &str) {
        let (payload, other) = (self.payload(), self.payload());
        let below = if path == "/" { "/m".to_owned() } else { format!("{path}/m") };
        let (kind, version) = self.process.rng(|rng| (rng.below(5), rng.below(3)));
        let version = i32::try_from(version).unwrap_or_default();
        let multi = self.client.multi();
        let call = match kind {
            0 => multi.check(path, version).set_data(path, payload.clone(), None),
            1 => multi.create(&below, payload.clone()).set_data(&below, other.clone(), 0).delete(&below, None),
            2 => multi
                .set_data(path, payload.clone(), None)
                .create_with(Create2::new(&below, other.clone()).mode(CreateMode::EphemeralSequential)),
            3 => multi.set_data(path, payload.clone(), None).delete(&below, None),
            _ => multi
                .op(Op::Create(Create2::new(&below, payload.clone()).mode(CreateMode::Container)))
                .check(path, None),
        };
        if kind == 1 || kind == 2 {
            self.shared.borrow_mut().ledger.write(self.process.number(), &other, "a part of a multi");
        }
        let results = self.write(format!("multi {kind} on {path}"), &payload, call, self.mode()).await;
        if let Some(results) = results {
            let is_done = results.iter().all(|result| !matches!(result, OpResult::DataSet(stat) if stat.version == 0));
            if !is_done || results.is_empty() {
                self.process.fail("reads", format!("multi {kind} on {path} is answered by {results:?}"));
            }
        }
    }
}
