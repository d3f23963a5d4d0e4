//! The writes of the mixed workload: single ones, transactions and pipelines. Also read bursts.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    Zxid,
    client::ResponseFuture,
    code::CreateMode,
    record::Stat,
    request::{Create2, Op, OpResult, Version},
};

use super::{
    Actor,
    calls::{KnownBeforeCall, Observed},
};
use crate::sim::futures::now_or_never;
use crate::sim::mixed::{doubles::UnsupportedRequest, ledger::WriteOutcome};

impl Actor {
    /// Creates `path` or one of three children of it, with a random `CreateMode`.
    pub(super) async fn create(&self, path: &str) {
        let payload = self.unique_payload();
        let kind = self.process.random_below(10);
        let number = self.process.random_below(3);
        let child = if path == "/" { format!("/n{number}") } else { format!("{path}/n{number}") };
        let child = child.as_str();
        let client = &self.client;
        let ephemeral = |path| {
            self.process.record_ephemeral_call();
            client.create(path, payload.clone()).ephemeral()
        };
        let (path, call) = match kind {
            0..=3 => (path, client.create(path, payload.clone())),
            4 => (path, ephemeral(path)),
            5 => (child, ephemeral(child).sequential()),
            6 => (child, client.create(child, payload.clone()).sequential()),
            7 => (path, client.create(path, payload.clone()).container()),
            8 => (child, client.create(child, payload.clone()).ttl(Duration::from_millis(700))),
            _ => (child, ephemeral(child)),
        };
        let call_mode = self.draw_call_mode();
        if let Some((created, stat)) = self.checked_write(format!("create {path}"), &payload, call, call_mode).await {
            self.check_against_history(&created, Observed::Data(&payload, &stat), &KnownBeforeCall::NOTHING);
        }
    }

    pub(super) async fn set_data(&self, path: &str) {
        let payload = self.unique_payload();
        let version = self.process.rng(|rng| rng.once_in(3).then(|| rng.below(4)));
        let call = self.client.set_data(path, payload.clone());
        let (what, call) = match version.and_then(|version| i32::try_from(version).ok()) {
            Some(version) => (format!("set {path} at version {version}"), call.version(version)),
            None => (format!("set {path}"), call),
        };
        // Within a session, a reply must not show an older state than the client has already seen.
        let before = self.known_before_call();
        if let Some(stat) = self.checked_write(what, &payload, call, self.draw_call_mode()).await {
            self.check_against_history(path, Observed::Data(&payload, &stat), &before);
        }
    }

    /// Deletes `path`, sometimes with a guessed version, which may cause `BadVersion`. A delete
    /// carries no value, so the ledger does not record it.
    pub(super) async fn delete(&self, path: &str) {
        let call = self.client.delete(path);
        let call = if self.process.once_in(3) { call.version(1) } else { call };
        self.call(&format!("delete {path}"), call, self.draw_call_mode()).await;
    }

    /// Commits one of five transactions on `path` and a child of it.
    pub(super) async fn multi(&self, path: &str) {
        let payload = self.unique_payload();
        let second_payload = self.unique_payload();
        let child = if path == "/" { "/m".to_owned() } else { format!("{path}/m") };
        let kind = self.process.random_below(5);
        let version = self.process.random_below(3);
        let guessed_version = Version::Exactly(i32::try_from(version).unwrap_or_default());
        // Some transactions write two values, but `checked_write` below records only the first. So
        // this closure enters the second in the ledger. No outcome is recorded for that value, so
        // the ledger checks only that it is applied at most once.
        let record_second_write = || self.record_write(&second_payload, "a part of a multi");
        let multi = self.client.multi();
        let call = match kind {
            0 => multi.check(path, guessed_version).set_data(path, payload.clone(), Version::Any),
            1 => {
                record_second_write();
                multi
                    .create(&child, payload.clone())
                    .set_data(&child, second_payload.clone(), Version::Exactly(0))
                    .delete(&child, Version::Any)
            }
            2 => {
                record_second_write();
                self.process.record_ephemeral_call();
                let create = Create2::new(&child, second_payload.clone()).mode(CreateMode::EphemeralSequential);
                multi.set_data(path, payload.clone(), Version::Any).create_with(create)
            }
            3 => multi.set_data(path, payload.clone(), Version::Any).delete(&child, Version::Any),
            _ => {
                let create = Create2::new(&child, payload.clone()).mode(CreateMode::Container);
                multi.op(Op::Create(create)).check(path, Version::Any)
            }
        };
        let results =
            self.checked_write(format!("multi {kind} on {path}"), &payload, call, self.draw_call_mode()).await;
        if let Some(results) = results {
            // Setting data increments the version, so no such result can have version 0.
            let has_version_zero =
                results.iter().any(|result| matches!(result, OpResult::DataSet(stat) if stat.version == 0));
            if has_version_zero || results.is_empty() {
                self.process.fail("reads", format!("multi {kind} on {path} returned impossible results: {results:?}"));
            }
        }
    }

    /// Sends many requests at once, and checks that their replies come in order.
    pub(super) async fn pipeline(&self) {
        let count = self.process.random_between(2, 9);
        let mut sent: Vec<(Bytes, ResponseFuture<Stat>)> = Vec::new();
        for _ in 0..count {
            let path = self.random_path();
            let payload = self.unique_payload();
            self.record_write(&payload, "set in a pipeline");
            sent.push((payload.clone(), self.client.set_data(&path, payload).send()));
        }
        // A server closes the connection when it gets an unsupported operation. Sometimes append
        // one, so that the order of the results is also checked when the connection closes.
        let unsupported = self.process.once_in(12).then(|| self.client.request(UnsupportedRequest).send());
        self.check_reply_order(sent).await;
        if let Some(unsupported) = unsupported
            && let Err(error) = unsupported.await
        {
            self.count_error(&error);
        }
    }

    /// Checks that the writes were applied and answered in order. Awaiting them from first to last
    /// would hide a reply that came too early, so this goes from last to first. Once a write has
    /// succeeded, all earlier ones must already have results, and the successful ones lower zxids.
    async fn check_reply_order(&self, sent: Vec<(Bytes, ResponseFuture<Stat>)>) {
        // The index and the zxid of the nearest later write that has succeeded.
        let mut later_success: Option<(usize, Zxid)> = None;
        for (index, (payload, pending)) in sent.into_iter().enumerate().rev() {
            let must_be_ready = later_success.is_some();
            let result = if must_be_ready { now_or_never(pending) } else { Some(pending.await) };
            let Some(result) = result else {
                self.process.fail(
                    "order",
                    format!("request {later_success:?} of a pipeline was answered before request {index}"),
                );
                break;
            };
            self.record_outcome(&payload, WriteOutcome::of(&result));
            match &result {
                Ok(stat) => {
                    let was_overtaken = later_success.is_some_and(|(_, later_zxid)| later_zxid <= stat.mzxid);
                    self.process.ensure(!was_overtaken, "order", || {
                        format!("request {later_success:?} of a pipeline was applied before request {index}")
                    });
                    later_success = Some((index, stat.mzxid));
                    self.process.count("pipeline");
                }
                Err(error) => self.count_error(error),
            }
        }
    }

    /// Sends 12 reads at once. That overflows the send queue of clients with small limits.
    pub(super) async fn burst(&self, path: &str) {
        let reads: Vec<_> = (0..12).map(|_| self.client.exists(path).send()).collect();
        for pending in reads {
            if let Err(error) = pending.await {
                self.count_error(&error);
            }
        }
    }
}
