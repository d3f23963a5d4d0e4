//! The job runner of [`WorkQueue::work`].
//!
//! This file runs the handlers, and is the only generic one. [`slots`] supplies it with deliveries,
//! and settles them by the rules of [`retry`] and [`health`].

mod health;
mod job;
mod retry;
mod slots;

use core::{
    fmt,
    future::poll_fn,
    pin::pin,
    task::{Poll, ready},
};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use futures_util::stream::{FuturesUnordered, StreamExt};

use super::WorkQueue;
use crate::{
    client::Error,
    recipes::{Hold, ValueCodec},
};

use job::RunningJob;
use slots::{RunnerStep, Slots};

pub use job::{Job, JobError};

impl<C: ValueCodec> WorkQueue<C> {
    /// Returns a runner that calls `handler` for each item. Start it with [`until`](Worker::until).
    ///
    /// ```
    /// # use zk_proto::client::{Client, Error};
    /// # use zk_proto::recipes::{JobError, Utf8, WorkQueue};
    /// # async fn send(_: &str, _: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(client: Client, stop: impl Future) -> Result<(), Error> {
    /// let mails = WorkQueue::new(&client, "/mails")?.codec(Utf8);
    /// let runner = mails.work(async |address| {
    ///     if !address.contains('@') {
    ///         return Err(JobError::permanent("not an address"));
    ///     }
    ///     Ok(send(&address, address.key()).await?)
    /// });
    /// runner.concurrency(16).until(stop).await
    /// # }
    /// ```
    ///
    /// The handler is cloned for each job, so it may borrow, or own what is `Clone`. It may run
    /// twice for one item, so make it safe to repeat, for example by the job's [`key`](Job::key).
    /// For plain bytes, use the codec [`Raw`](crate::recipes::Raw).
    ///
    /// # Retries
    ///
    /// If the handler returns `Ok`, the runner deletes the item. If it fails or panics, or the codec
    /// cannot read the item, the job is [delayed](Self#delayed-items): by 2 s after the first
    /// attempt, then twice as long each time, up to 6 h. Up to half is added at random. A
    /// [`JobError`] can choose another delay, or end the attempts.
    ///
    /// After 25 attempts, which take about three days, the job moves to the
    /// [dead letters](Self::dead_letters) with its last error as the
    /// [reason](super::Delivery::reason). [`divert_after`](Self::divert_after) sets another number.
    /// The client logs each failure, and counts it in its [metrics](crate::metrics::Metrics).
    ///
    /// # Failures
    ///
    /// * **A worker dies.** That costs each of its jobs an attempt. After a first attempt, the job
    ///   runs again as soon as the session has ended. After a later one it also backs off, which
    ///   separates a job that kills its process from its neighbours.
    /// * **A claim is lost.** The runner drops that handler's future. A process that is paused beyond
    ///   its session still overlaps with the next worker.
    /// * **A host is broken.** A runner is *failing* after eight failures in a row, or two if the
    ///   last was a job's final attempt. While another runner is not failing, its failures use no
    ///   attempt, and it leaves each job to the others for a second. A success ends that. So a job
    ///   that always fails gets extra attempts, up to a minute apart, until another runner is free.
    ///   If all runners are failing, the jobs or a
    ///   downstream service are at fault, and they continue at full speed.
    /// * **The servers are unreachable.** The runner waits, and continues in the next session.
    /// * **The server refuses an item,** for example by its ACL. The runner logs that, and skips the
    ///   item for a minute.
    ///
    /// # What it costs
    ///
    /// With a backlog of over 100 items, a job is a read and two writes. One that takes longer than
    /// 0.1 s adds a read, which watches its claim. A slot sends its ack together with its next
    /// claim, and reads ahead while jobs are short, so such a job takes one round trip. A shorter
    /// queue is also listed, once for all free slots. Handlers share the caller's task, so spawn
    /// work that computes for long, or use [`work_blocking`](Self::work_blocking).
    #[doc(alias = "consume", alias = "process", alias = "QueueConsumer")]
    pub fn work<F, R, E>(&self, handler: F) -> Worker<C, F>
    where
        // With `AsyncFn`, the compiler cannot prove that a borrowing closure is `Send`. `Fn` would
        // reject `async move` closures.
        F: FnOnce(Job<C::Value>) -> R + Clone,
        R: Future<Output = Result<(), E>>,
        E: Into<JobError>,
    {
        Worker { queue: self.clone(), handler, concurrency: 1 }
    }

    /// As [`work`](Self::work), for a handler that blocks. Each job runs in a new thread, as with
    /// [`Delivery::run_blocking`](super::Delivery::run_blocking).
    ///
    /// A thread cannot be interrupted, so a long job should ask its [`Hold`] whether to stop. That
    /// says yes once the claim is lost or [acknowledged](Job::ack_with), the runner's future is
    /// dropped, or the client closes. The job keeps its slot until it returns.
    ///
    /// ```
    /// # use zk_proto::client::{Client, Error};
    /// # use zk_proto::recipes::{Utf8, WorkQueue};
    /// # async fn example(client: Client, stop: impl Future) -> Result<(), Error> {
    /// let files = WorkQueue::new(&client, "/files-to-remove")?.codec(Utf8);
    /// files.work_blocking(|file, _hold| std::fs::remove_file(&*file)).concurrency(4).until(stop).await
    /// # }
    /// ```
    pub fn work_blocking<H, E>(
        &self,
        handler: H,
    ) -> Worker<C, impl FnOnce(Job<C::Value>) -> job::BlockingJob + Clone + Send + Sync + use<C, H, E>>
    where
        H: Fn(Job<C::Value>, &Hold) -> Result<(), E> + Send + Sync + 'static,
        E: Into<JobError>,
    {
        let handler = Arc::new(handler);
        self.work(move |job: Job<C::Value>| job.run_blocking(move |job, hold| handler(job, hold).map_err(Into::into)))
    }
}

/// A job runner that has not started. Returned by [`WorkQueue::work`].
#[must_use = "no job runs until you await `until`"]
pub struct Worker<C, F> {
    queue: WorkQueue<C>,
    handler: F,
    concurrency: usize,
}

impl<C: ValueCodec, F> Worker<C, F> {
    /// Sets how many jobs run at once. Default: 1, which keeps the order. 0 counts as 1.
    pub fn concurrency(mut self, jobs: usize) -> Self {
        self.concurrency = jobs.max(1);
        self
    }

    /// Runs jobs until `stop` completes. Then waits for the running jobs, without a time limit, and
    /// stores their results. [Close](crate::client::Client::close) the client only afterwards.
    ///
    /// Dropping the future cancels the running jobs, and gives their items back. That costs each an
    /// attempt. To run for ever, pass [`std::future::pending::<()>()`](std::future::pending).
    ///
    /// # Errors
    ///
    /// The runner stops taking jobs at these errors, and returns the first one once the running
    /// jobs have ended:
    ///
    /// * The client has ended.
    /// * The server refuses one of the queue's [nodes](WorkQueue#nodes), or 1,000 of its items.
    /// * [`ErrorKind::ForeignItem`](crate::ErrorKind::ForeignItem) if the path has only items of
    ///   another queue or layout.
    /// * [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) unless the queue has the native
    ///   [layout](super::WorkLayout).
    // `IntoFuture` would need a box, which decides for all handlers whether the future is `Send`.
    pub async fn until<R, E>(self, stop: impl IntoFuture) -> Result<(), Error>
    where
        F: FnOnce(Job<C::Value>) -> R + Clone,
        R: Future<Output = Result<(), E>>,
        E: Into<JobError>,
    {
        let Self { queue: WorkQueue { raw, codec }, handler, concurrency } = self;
        let queue = raw.for_runner();
        let mut slots = Slots::new(&queue, concurrency).map_err(queue.at("WorkQueue::work"))?;
        let mut jobs = FuturesUnordered::new();
        let mut stop = pin!(stop.into_future());
        let ended = poll_fn(move |cx| {
            if !slots.is_stopping() && stop.as_mut().poll(cx).is_ready() {
                slots.stop();
            }
            loop {
                while let Poll::Ready(Some((job, outcome))) = jobs.poll_next_unpin(cx) {
                    slots.finish(job, outcome);
                }
                match ready!(slots.poll(cx)) {
                    RunnerStep::Run(job) => jobs.push(run(codec.clone(), handler.clone(), job)),
                    RunnerStep::End(result) => return Poll::Ready(result),
                }
            }
        });
        ended.await.map_err(queue.at("WorkQueue::work"))
    }
}

impl<C, F> fmt::Debug for Worker<C, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { queue, concurrency, .. } = self;
        f.debug_struct("Worker").field("queue", queue).field("concurrency", concurrency).finish_non_exhaustive()
    }
}

async fn run<C: ValueCodec, R, E>(
    codec: Arc<C>,
    handler: impl FnOnce(Job<C::Value>) -> R,
    job: Arc<RunningJob>,
) -> (Arc<RunningJob>, Result<(), JobError>)
where
    R: Future<Output = Result<(), E>>,
    E: Into<JobError>,
{
    let work = async {
        // A newer worker may be able to read the data, so this is no permanent error.
        let value = codec.read(&job.delivery.item().data()).map_err(JobError::undecodable)?;
        handler(Job::new(value, &job)).await.map_err(Into::into)
    };
    let outcome = job.run(catch_panic(work)).await;
    (job, outcome)
}

async fn catch_panic(work: impl Future<Output = Result<(), JobError>>) -> Result<(), JobError> {
    let mut work = pin!(work);
    poll_fn(|cx| {
        let polled = catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(cx)));
        polled.unwrap_or_else(|panic| Poll::Ready(Err(JobError::panicked(&*panic))))
    })
    .await
}
