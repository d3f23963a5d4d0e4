//! The watches that zkCli commands such as `get -w` set in `zk shell`. They outlive their command,
//! and the shell prints their events after each line.

use std::{
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
};

use zk_proto::{
    client::{Error, ErrorKind, OneShotWatcher, Watcher},
    session::WatchedEvent,
};

use crate::{
    commands::coordination::watch::PrintedEvent,
    failure::{Exit, Failure},
    note::note,
    options::Options,
    output::Output,
};

/// The watches of a shell.
#[derive(Default)]
pub(crate) struct Watches {
    all: Vec<Watch>,
    /// Set by `printwatches off`.
    pub(super) are_silent: bool,
}

struct Watch {
    path: String,
    kind: WatchKind,
    source: EventSource,
}

enum EventSource {
    OneShot(Pin<Box<dyn Future<Output = Result<WatchedEvent, Error>>>>),
    Persistent(Watcher),
}

impl Watch {
    /// Appends the events that have arrived to `events`. Returns whether the watch continues.
    fn take_events(&mut self, events: &mut Vec<PrintedEvent>) -> bool {
        // Takes only queued events and never waits, so it needs no real waker.
        let cx = &mut Context::from_waker(Waker::noop());
        loop {
            let polled = match &mut self.source {
                EventSource::OneShot(changed) => changed.as_mut().poll(cx),
                EventSource::Persistent(watcher) => pin!(watcher.recv()).poll(cx),
            };
            match polled {
                Poll::Pending => return true,
                Poll::Ready(Ok(event)) => events.push(PrintedEvent::new(&event)),
                Poll::Ready(Err(error)) if *error.kind() == ErrorKind::Resync => {
                    events.push(PrintedEvent::resync(&self.path));
                }
                Poll::Ready(Err(end)) => {
                    note(format_args!("zk: {}: {}", self.path, end.kind()));
                    return false;
                }
            }
            if matches!(self.source, EventSource::OneShot(_)) {
                return false;
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchKind {
    Data,
    Children,
    Persistent,
    Recursive,
}

impl Watches {
    pub(super) fn add_one_shot(&mut self, path: &str, kind: WatchKind, watcher: OneShotWatcher) {
        let source = EventSource::OneShot(Box::pin(watcher.changed()));
        self.all.push(Watch { path: path.to_string(), kind, source });
    }

    pub(super) fn add_persistent(&mut self, path: &str, kind: WatchKind, watcher: Watcher) {
        self.all.push(Watch { path: path.to_string(), kind, source: EventSource::Persistent(watcher) });
    }

    /// Removes the watches of a node: those of one kind, or all.
    pub(super) fn remove(&mut self, path: &str, kind: Option<WatchKind>) -> Result<(), Failure> {
        let before = self.all.len();
        let is_selected = |watch: &Watch| match kind {
            Some(kind) => watch.path == path && watch.kind == kind,
            None => watch.path == path,
        };
        self.all.retain(|watch| !is_selected(watch));
        if self.all.len() == before {
            return Err(Failure::new(Exit::Other, "there is no such watch").about(path));
        }
        Ok(())
    }

    pub(super) fn clear(&mut self) {
        self.all.clear();
    }

    /// Prints the events that have arrived, and forgets watches that have ended.
    pub(crate) fn print_events(&mut self, options: &Options) -> Result<(), Failure> {
        let mut events = Vec::new();
        self.all.retain_mut(|watch| watch.take_events(&mut events));
        let mut output = Output::new(options);
        if self.are_silent {
            return Ok(());
        }
        events.iter().try_for_each(|event| event.print(&mut output))
    }
}
