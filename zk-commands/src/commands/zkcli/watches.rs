//! The watches that zkCli commands such as `get -w` set in `zk shell`. They outlive their command,
//! and the shell prints their events after each line.

use std::{
    pin::pin,
    task::{Context, Poll, Waker},
};

use zk_proto::client::Watcher;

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
    watcher: Watcher,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchKind {
    Data,
    Children,
    Persistent,
    Recursive,
}

impl Watches {
    pub(super) fn add(&mut self, path: &str, kind: WatchKind, watcher: Watcher) {
        self.all.push(Watch { path: path.to_string(), kind, watcher });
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
        self.all.retain_mut(|watch| {
            // Keeps the watch unless its stream has ended.
            loop {
                // Takes only queued events and never waits, so it needs no real waker.
                match pin!(watch.watcher.next()).poll(&mut Context::from_waker(Waker::noop())) {
                    Poll::Pending => return true,
                    Poll::Ready(None) => return false,
                    Poll::Ready(Some(Ok(event))) => events.push(event),
                    Poll::Ready(Some(Err(end))) => note(format_args!("zk: {}: {end}", watch.path)),
                }
            }
        });
        let mut output = Output::new(options);
        if self.are_silent {
            return Ok(());
        }
        events.iter().try_for_each(|event| PrintedEvent::new(event).print(&mut output))
    }
}
