//! Runs the [mover](super::mover) for a worker that takes items itself.

use std::sync::OnceLock;

use super::{
    Schedule,
    clock::fresh_time,
    mover::{NextDue, set},
};
use crate::{
    client::{Client, Error},
    recipes::{
        queue::entries::store::{Store, in_one_session},
        reporting::report::Report,
        requests::{
            backoff::Backoff,
            session::{wait_for_close, wait_for_disconnect},
        },
        tasks::{
            futures::first,
            observable::{Observable, Subscription, status_channel},
        },
    },
};

/// A task that ends with the worker's last handle.
#[derive(Debug)]
pub(in crate::recipes::queue::work) struct BackgroundMover {
    next_due: Observable<NextDue>,
    task: OnceLock<Subscription<()>>,
}

impl Default for BackgroundMover {
    fn default() -> Self {
        Self { next_due: Observable::new(NextDue::Unknown), task: OnceLock::new() }
    }
}

impl BackgroundMover {
    /// Starts the task, unless it is running or the layout has no delayed items.
    pub(in crate::recipes::queue::work) fn start(&self, store: &Store) {
        if self.task.get().is_some() || Schedule::of(store).is_none() {
            return;
        }
        let (publisher, subscription) = status_channel(&store.client, ());
        if self.task.set(subscription).is_err() {
            return;
        }
        let next_due = self.next_due.clone();
        store.client.spawn(|client| {
            let store = store.in_background(&client);
            async move {
                // A program that makes a handle for each take must still move what is due.
                let is_needless = async {
                    publisher.unsubscribed().await;
                    first! {
                        () = next_due.wait_for(|due| (!matches!(due, NextDue::Unknown)).then_some(())) => {},
                        () = wait_for_disconnect(&client) => {},
                    }
                };
                first! {
                    () = wait_for_close(&client) => {},
                    () = is_needless => {},
                    () = keep_moving(&store, &next_due) => {},
                }
            }
        });
    }

    /// Moves due items now, unless the worker knows that none is due. For takes that return `None`.
    pub(in crate::recipes::queue::work) async fn catch_up(&self, store: &Store) -> Result<(), Error> {
        let Some(schedule) = Schedule::of(store) else { return Ok(()) };
        let is_known = match self.next_due.get() {
            NextDue::Unknown => false,
            NextDue::NotBefore(time) => fresh_time(&store.client).await? < time,
            NextDue::Never => true,
        };
        if !is_known {
            let (_, due) = Box::pin(in_one_session(&store.client, |session| schedule.move_first_due(session))).await?;
            // The task's knowledge lasts longer, because it watches.
            if self.task.get().is_none() {
                self.next_due.with(|known| *known = due);
            }
        }
        Ok(())
    }
}

async fn keep_moving(store: &Store, next_due: &Observable<NextDue>) {
    let client: &Client = &store.client;
    let Some(schedule) = Schedule::of(store) else { return };
    let mut backoff = Backoff::LONG;
    loop {
        let error = schedule.move_when_due(next_due).await;
        if client.ensure_open().is_err() {
            return;
        }
        Report::DelaysStuck(error).emit(client, &schedule.path);
        // This lets the task end without its handles, and makes a take look for itself.
        next_due.update(|due| set(due, NextDue::NotBefore(client.driver_time())));
        if backoff.wait(client).await.is_err() {
            return;
        }
    }
}
