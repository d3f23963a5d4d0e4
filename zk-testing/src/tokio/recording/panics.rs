//! Notices panics in a run. tokio catches those of spawned tasks, so only the panic hook sees them.

use std::{
    any::Any,
    future::poll_fn,
    panic::{self, AssertUnwindSafe},
    sync::{Arc, Mutex, PoisonError, Weak},
};

use super::{Cause, Recording};

/// Alive as long as the hook is: `set_hook` of other code drops it.
static INSTALLED: Mutex<Weak<()>> = Mutex::new(Weak::new());

/// Installs the hook unless it is there. Panics of other threads go to the hook before it.
pub(in crate::tokio) fn install_hook() {
    let mut installed = INSTALLED.lock().unwrap_or_else(PoisonError::into_inner);
    // `take_hook` panics in a thread that unwinds.
    if installed.strong_count() > 0 || std::thread::panicking() {
        return;
    }
    let alive = Arc::new(());
    *installed = Arc::downgrade(&alive);
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let _alive = &alive;
        let Some(recording) = Recording::current() else { return previous(info) };
        // The report contains only the first failure, and a second panic may abort the process.
        let prints = recording.prints_panics || recording.cause().is_some();
        recording.fail(Cause::Panic {
            message: message(info.payload()),
            location: info.location().map(ToString::to_string),
            is_in_task: tokio::task::try_id().is_some(),
        });
        // Last, because the watchdog would take a slow backtrace for the cause.
        if prints {
            previous(info);
        }
    }));
}

/// Fails the run when a task panics, even if the program has taken the hook and does not call it.
pub(in crate::tokio) async fn reporting_panics<F: Future>(task: F) -> F::Output {
    let mut task = Box::pin(task);
    poll_fn(|cx| {
        panic::catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx))).unwrap_or_else(|payload| {
            if let Some(recording) = Recording::current() {
                recording.fail(Cause::Panic { message: message(&*payload), location: None, is_in_task: true });
            }
            panic::resume_unwind(payload)
        })
    })
    .await
}

pub(in crate::tokio) fn message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().copied().or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("a value that is not text").to_owned()
}
