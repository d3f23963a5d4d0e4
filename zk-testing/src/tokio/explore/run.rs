//! One run of a test under `explore`, in a runtime of its own, and its comparison with an earlier
//! run.
//!
//! A [`Moment`] is a point at which a fault can be injected, such as request 3 of client 1.
//! `explore` takes a run that has passed, the [`Baseline`], and repeats it with a fault at one of
//! its moments. That works only if both runs send the same requests up to that moment.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use tokio::{runtime, time::sleep};

use crate::tokio::recording::panics;
use crate::tokio::{
    Cluster,
    recording::{Cause, Injection, LastingFault, Moment, MomentKind, Plan, Recording, Step},
};

/// The user's test, type-erased.
pub(super) type Test<'a, 'f> = dyn FnMut(Cluster) -> Pin<Box<dyn Future<Output = Result<(), String>> + 'f>> + 'a;

/// A run that has ended.
pub(super) struct Run {
    /// The faults that the run was to inject, each with its moment.
    pub(super) plan: Plan,
    /// What happened, in order: requests, events, idle periods, and notes such as a reconnect.
    pub(super) steps: Vec<Step>,
    /// The name of each client's simulated process, or `None` for a client outside one.
    pub(super) processes: Vec<Option<String>>,
    /// A simulated process that started no client, so that no fault can reach it.
    pub(super) clientless_process: Option<String>,
    /// Why the run failed, or `None` if it passed.
    pub(super) cause: Option<Cause>,
    /// A fault that had not healed when the run ended.
    pub(super) unhealed: Option<LastingFault>,
    /// How much virtual time it took.
    pub(super) elapsed: Duration,
}

impl Run {
    /// Runs `test` once in virtual time. `recording` has the plan, and collects the steps.
    pub(super) fn perform(test: &mut Test<'_, '_>, recording: &Arc<Recording>, time_limit: Duration) -> Self {
        let for_threads = recording.clone();
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .on_thread_start(move || Recording::set_current(Some(for_threads.clone())))
            .build()
            .expect("the system has the resources for a tokio runtime");
        Recording::set_current(Some(recording.clone()));
        let ended = catch_unwind(AssertUnwindSafe(|| runtime.block_on(supervise(test, recording, time_limit))));
        let elapsed = ended.unwrap_or_else(|payload| {
            // The panic hook has usually recorded this panic already, but `resume_unwind` bypasses
            // it.
            recording.fail(Cause::Panic { message: panics::message(&*payload), location: None, is_in_task: false });
            let _clock = runtime.enter();
            recording.elapsed()
        });
        // Drops the tasks, without waiting for blocking ones.
        runtime.shutdown_background();
        Recording::set_current(None);
        Self::new(recording, recording.take_steps(), elapsed)
    }

    pub(super) fn new(recording: &Recording, steps: Vec<Step>, elapsed: Duration) -> Self {
        Self {
            plan: recording.plan().clone(),
            steps,
            processes: recording.processes(),
            clientless_process: recording.clientless_process(),
            cause: recording.cause().cloned(),
            unhealed: recording.lasting_fault().filter(|lasting| elapsed < lasting.recovered),
            elapsed,
        }
    }

    /// Returns whether a client that is subject to faults has done more than close its session.
    pub(super) fn has_targets(&self) -> bool {
        self.steps.iter().any(|step| match step.kind() {
            None | Some(MomentKind::Start) => false,
            Some(_) => !step.situation.is_reliable && !step.situation.is_closing,
        })
    }

    /// Returns a planned fault whose moment the run never reached.
    pub(super) fn missed(&self) -> Option<Injection> {
        let was_injected = |injection: Injection| self.steps.iter().any(|step| step.fault == Some(injection));
        self.plan.0.iter().copied().find(|injection| !was_injected(*injection))
    }

    /// Returns how many steps lead up to the last fault, including its own.
    fn steps_to_last_fault(&self) -> usize {
        self.steps.iter().rposition(|step| step.fault.is_some()).map_or(0, |index| index + 1)
    }
}

/// Runs the test until it ends or the run has failed. Returns the virtual time that this took.
async fn supervise(test: &mut Test<'_, '_>, recording: &Recording, time_limit: Duration) -> Duration {
    // The first call starts the run's clock.
    recording.elapsed();
    let mut failed = pin!(recording.failed());
    let mut limit = pin!(sleep(time_limit));
    let mut test = test(Cluster::new());
    poll_fn(|cx| {
        if failed.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        // Polled first, because the test may exhaust tokio's cooperative budget, and then the timer
        // would return `Pending`.
        let is_timed_out = limit.as_mut().poll(cx).is_ready();
        match test.as_mut().poll(cx) {
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(error)) => recording.fail(Cause::Error(error)),
            Poll::Pending if is_timed_out => recording.fail(Cause::TimeLimit(time_limit)),
            Poll::Pending => return Poll::Pending,
        }
        Poll::Ready(())
    })
    .await;
    recording.elapsed()
}

/// A run that has passed. Runs with one more fault must repeat it up to that fault.
pub(super) struct Baseline {
    pub(super) plan: Plan,
    /// The faults that can be injected after the last fault of `plan`, in the order of their
    /// moments.
    pub(super) next_faults: Vec<Injection>,
    /// The operation and path at each moment, by which runs are compared.
    keys: BTreeMap<Moment, String>,
}

/// The first moment at which a run differs from its baseline.
pub(super) struct Difference {
    pub(super) moment: Moment,
    /// The baseline's operation and path, or `None` if it did not reach the moment.
    pub(super) before: Option<String>,
    /// The same for the new run.
    pub(super) now: Option<String>,
}

impl Baseline {
    pub(super) fn new(run: Run, is_wanted: impl Fn(&Injection) -> bool) -> Self {
        let later =
            run.steps[run.steps_to_last_fault()..].iter().filter_map(|step| Some((step.moment?, step.situation)));
        let candidates = later.flat_map(|(moment, situation)| Injection::all(moment, situation));
        let next_faults = candidates.filter(is_wanted).collect();
        let keys = run.steps.into_iter().filter_map(|step| Some((step.moment?, step.what.key))).collect();
        Self { plan: run.plan, next_faults, keys }
    }

    /// Returns where `run` first deviates from this baseline. Each client is compared on its own,
    /// so clients may interleave differently.
    pub(super) fn difference(&self, run: &Run) -> Option<Difference> {
        let missed = run.missed();
        let has_additional_fault = missed.is_none() && run.plan != self.plan;
        if has_additional_fault {
            // The run may differ after that fault.
            return self.first_mismatch(&run.steps[..run.steps_to_last_fault()]);
        }
        if let Some(difference) = self.first_mismatch(&run.steps) {
            return Some(difference);
        }
        // All steps of the run match. It still differs if it ended too early.
        let missed_moment = missed.map(|injection| injection.moment);
        let moment = self.first_unreached(&run.steps).or(missed_moment)?;
        Some(Difference { moment, before: self.keys.get(&moment).cloned(), now: None })
    }

    /// Finds the first of `steps` whose operation or path differs from the baseline's.
    fn first_mismatch(&self, steps: &[Step]) -> Option<Difference> {
        for step in steps {
            let Some(moment) = step.moment else { continue };
            let before = self.keys.get(&moment);
            if before != Some(&step.what.key) {
                return Some(Difference { moment, before: before.cloned(), now: Some(step.what.key.clone()) });
            }
        }
        None
    }

    /// Returns the first moment of the baseline that is not among `steps`.
    fn first_unreached(&self, steps: &[Step]) -> Option<Moment> {
        let reached: BTreeSet<Moment> = steps.iter().filter_map(|step| step.moment).collect();
        self.keys.keys().copied().find(|moment| !reached.contains(moment))
    }
}
