//! Many requests at once.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use zk_proto::{Zxid, client::ResponseFuture, record::Stat};

use super::Actor;
use crate::sim::mixed::{ledger::WriteOutcome, unusual::Unknown};

impl Actor {
    /// Sends many requests at once, and checks that their replies come in order.
    pub(super) async fn pipeline(&self) {
        let count = self.process.rng(|rng| rng.between(2, 9));
        let mut sent: Vec<(Bytes, ResponseFuture<Stat>)> = Vec::new();
        for _ in 0..count {
            let (path, payload) = (self.path(), self.payload());
            self.shared.borrow_mut().ledger.write(self.process.number(), &payload, "set in a pipeline");
            sent.push((payload.clone(), self.client.set_data(&path, payload).send()));
        }
        let unknown = self.process.rng(|rng| rng.once_in(12)).then(|| self.client.request(Unknown).send());
        let mut last: Option<(usize, Zxid)> = None;
        // Checked backwards: if the last reply is there, all earlier ones must be.
        for (index, (payload, mut pending)) in sent.into_iter().enumerate().rev() {
            let result = match last {
                None => pending.await,
                Some((later, _)) => match Pin::new(&mut pending).poll(&mut Context::from_waker(Waker::noop())) {
                    Poll::Ready(result) => result,
                    Poll::Pending => {
                        self.process.fail(
                            "order",
                            format!("request {later} of a pipeline was answered before request {index}"),
                        );
                        break;
                    }
                },
            };
            self.record_outcome(&payload, WriteOutcome::of(&result));
            match &result {
                Ok(stat) => {
                    if let Some((later, _)) = last.filter(|(_, mzxid)| *mzxid <= stat.mzxid) {
                        self.process.fail(
                            "order",
                            format!("request {later} of a pipeline was carried out before request {index}"),
                        );
                    }
                    last = Some((index, stat.mzxid));
                    self.process.count("pipeline");
                }
                Err(error) => self.count_error(error),
            }
        }
        if let Some(unknown) = unknown {
            if let Err(error) = unknown.await {
                self.count_error(&error);
            }
        }
    }

    /// Sends more requests than may fit into the queue, without waiting.
    pub(super) async fn burst(&self, path: &str) {
        let pending: Vec<_> = (0..12).map(|_| self.client.exists(path).send()).collect();
        for pending in pending {
            if let Err(error) = pending.await {
                self.count_error(&error);
            }
        }
    }
}
