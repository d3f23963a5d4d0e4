//! Applies the operations of one transaction, also when some fail or the server is too busy.

use core::{
    future::{Future, IntoFuture, poll_fn},
    pin::Pin,
    slice,
    task::Poll,
    time::Duration,
};
use std::{collections::BTreeSet, iter};

use super::Written;
use crate::{
    client::{Call, Client, Error},
    code::ErrorCode,
    path,
    recipes::pause::throttling_delay,
    request::{Multi, Op, OpResult},
};

/// How many operations of a transaction may fail before the client sends the rest one by one.
const FAILURES: usize = 8;

pub(super) type Outcome = Result<OpResult, Error>;

/// Sends the requests of a [`BulkWrites`](super::BulkWrites) or a
/// [`WriteBatcher`](super::WriteBatcher).
#[derive(Clone)]
pub(super) struct Writer {
    pub(super) client: Client,
    pub(super) timeout: Option<Duration>,
}

impl Writer {
    /// Applies operations in one transaction. If some of them fail, applies the others without
    /// them. `bytes` is their size.
    pub(super) async fn write(self, ops: Vec<Op<'_>>, bytes: usize) -> Vec<Written<'_>> {
        let mut results = Vec::with_capacity(ops.len());
        for _ in 0..=FAILURES {
            let rest = &ops[results.len()..];
            match self.transact(rest).await {
                Ok(applied) => results.extend(applied.into_iter().map(Ok)),
                // Those before it did not fail, and nothing was applied.
                Err(Error::Multi(failure)) => {
                    let before = self.write_valid(&rest[..failure.index]).await;
                    // They may have caused the failure, so it stands only if they were applied.
                    let stands = before.iter().all(Result::is_ok);
                    results.extend(before);
                    results.extend(stands.then_some(Err(Error::Server(failure.error))));
                }
                Err(error) if is_of_one(&error) => break,
                Err(error) => results.extend(vec![Err(error); rest.len()]),
            }
            if results.len() == ops.len() {
                break;
            }
        }
        results.extend(self.write_each(&ops[results.len()..]).await);
        if !results.contains(&Err(Error::Lost)) {
            self.client.note_answered_batch(bytes);
        } else if ops.len() > 1 {
            self.client.note_lost_batch(bytes);
        }
        ops.into_iter().zip(results).map(|(op, result)| Written { op, result }).collect()
    }

    /// Applies operations that have not failed before, in one transaction. Applies them one by one
    /// if another client's change makes one fail now.
    async fn write_valid(&self, ops: &[Op<'_>]) -> Vec<Outcome> {
        if ops.is_empty() {
            return Vec::new();
        }
        match self.transact(ops).await {
            Ok(applied) => applied.into_iter().map(Ok).collect(),
            Err(error) if is_of_one(&error) => self.write_each(ops).await,
            Err(error) => vec![Err(error); ops.len()],
        }
    }

    /// Sends a transaction, again and again while it is throttled.
    async fn transact(&self, ops: &[Op<'_>]) -> Result<Vec<OpResult>, Error> {
        let mut backoff = self.backoff();
        loop {
            match self.multi(ops).await {
                Err(error) if is_busy(&error) && backoff.wait().await => {}
                result => return result,
            }
        }
    }

    /// Applies operations one by one. A throttled one is sent again behind those that were in
    /// flight with it, so only operations that do not depend on each other are.
    async fn write_each(&self, ops: &[Op<'_>]) -> Vec<Outcome> {
        let mut results = Vec::with_capacity(ops.len());
        while results.len() < ops.len() {
            let rest = &ops[results.len()..];
            let independent = &rest[..independent_len(rest)];
            let mut outcomes = self.send_each(independent.iter()).await;
            let is_refused = |outcome: &Outcome| outcome.as_ref().is_err_and(is_busy);
            let mut backoff = self.backoff();
            while outcomes.iter().any(is_refused) && backoff.wait().await {
                let refused: Vec<usize> = (0..outcomes.len()).filter(|index| is_refused(&outcomes[*index])).collect();
                let again = self.send_each(refused.iter().map(|index| &independent[*index])).await;
                refused.into_iter().zip(again).for_each(|(index, outcome)| outcomes[index] = outcome);
            }
            results.extend(outcomes);
        }
        results
    }

    /// Sends each operation in a request of its own, with all of them in flight at the same time.
    fn send_each<'a, 'op: 'a>(
        &'a self,
        ops: impl Iterator<Item = &'a Op<'op>>,
    ) -> impl Future<Output = Vec<Outcome>> + Send + 'a {
        let mut calls: Vec<_> = ops.map(|op| (self.multi(slice::from_ref(op)).into_future(), None)).collect();
        async move {
            // The first poll queues a request.
            poll_fn(|cx| {
                for (call, result) in &mut calls {
                    if let Poll::Ready(ready) = Pin::new(call).poll(cx) {
                        *result = Some(ready);
                    }
                }
                Poll::Ready(())
            })
            .await;
            // The replies come in the order of the requests.
            let mut results = Vec::with_capacity(calls.len());
            for (call, result) in calls {
                let result = match result {
                    Some(result) => result,
                    None => call.await,
                };
                results.push(result.map_err(alone).map(first));
            }
            results
        }
    }

    fn multi<'a>(&'a self, ops: &[Op<'a>]) -> Call<'a, Multi<'a>, Vec<OpResult>> {
        let call = self.client.multi().ops(ops.iter().cloned());
        match self.timeout {
            Some(limit) => call.timeout(limit),
            None => call,
        }
    }

    fn backoff(&self) -> Backoff<'_> {
        Backoff { client: &self.client, left: self.timeout.unwrap_or(Duration::MAX) }
    }
}

/// The delays between the attempts of one request.
struct Backoff<'a> {
    client: &'a Client,
    /// What is left of the request's time limit.
    left: Duration,
}

impl Backoff<'_> {
    /// Waits before the next attempt. Returns false if there is none, because the time is over or
    /// the client has ended.
    async fn wait(&mut self) -> bool {
        let pause = throttling_delay(self.client);
        let Some(left) = self.left.checked_sub(pause) else { return false };
        self.left = left;
        self.client.sleep(pause).await.is_ok()
    }
}

/// Returns how many operations at the front concern different nodes, of which none is below
/// another. At least one.
fn independent_len(ops: &[Op<'_>]) -> usize {
    let (mut nodes, mut ancestors) = (BTreeSet::new(), BTreeSet::new());
    for (index, op) in ops.iter().enumerate() {
        // The name of a sequential node depends on all earlier children of its parent.
        let parent = op.path().rsplit_once('/').map(|(parent, _)| if parent.is_empty() { "/" } else { parent });
        let node = parent.filter(|_| op.is_sequential()).unwrap_or(op.path());
        let above = iter::successors(path::parent(node), |node| path::parent(node));
        if ancestors.contains(node) || above.clone().any(|node| nodes.contains(node)) || !nodes.insert(node) {
            return index;
        }
        ancestors.extend(above);
    }
    ops.len()
}

/// Returns whether the request was not carried out, because the server or the client is too busy.
fn is_busy(error: &Error) -> bool {
    matches!(error, Error::Server(ErrorCode::ThrottledOp) | Error::Full)
}

/// Returns whether a single operation may have caused the failure, so that the others can succeed
/// without it.
fn is_of_one(error: &Error) -> bool {
    error.is_certainly_not_applied() && !is_busy(error) && !matches!(error, Error::TimedOut { .. })
}

fn first(results: Vec<OpResult>) -> OpResult {
    results.into_iter().next().expect("a multi has a result for each operation")
}

/// Returns the error of the only operation of a multi.
fn alone(error: Error) -> Error {
    match error {
        Error::Multi(failure) => Error::Server(failure.error),
        error => error,
    }
}
