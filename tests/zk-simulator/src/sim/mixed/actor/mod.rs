//! A task of the mixed workload, which makes one random call after the other.
//!
//! Begin with [`Actor::step`], which draws the next call. The calls themselves are in `writes`,
//! `reads` and `rare`. All use `calls`, which checks the outcome of a call.

mod calls;
mod rare;
mod reads;
mod writes;

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use zk_proto::client::{Client, ErrorKind};

use super::{Shared, watch_set::WatchSet};
use crate::sim::{Phase, Process};

/// The nodes that all clients use, as seen from the root and from the chroot `/a`.
const PATHS: [&str; 6] = ["/a", "/b", "/a/x", "/a/y", "/a/x/1", "/b/z"];
const PATHS_IN_CHROOT: [&str; 4] = ["/", "/x", "/y", "/x/1"];

#[derive(Clone)]
pub(super) struct Actor {
    pub(super) process: Process,
    /// A handle to the process's client. `root().is_none()` means that it has no chroot.
    pub(super) client: Client,
    pub(super) shared: Rc<RefCell<Shared>>,
    /// The watches of all tasks of this process.
    pub(super) watch_set: Rc<RefCell<WatchSet>>,
}

impl Actor {
    /// Makes calls while faults happen.
    pub(super) async fn run(self) {
        // Creates the nodes, so that most calls find one. A client with a chroot skips its `/`.
        let paths = if self.client.root().is_none() { &PATHS[..] } else { &PATHS_IN_CHROOT[1..] };
        paths.iter().for_each(|path| drop(self.client.create(path, "").send()));
        while self.process.phase() == Phase::Faults {
            let pause = self.process.rng(|rng| if rng.once_in(3) { rng.millis(0, 2_000) } else { rng.millis(0, 60) });
            // The sleep fails once the client has ended.
            if self.client.sleep(pause).await.is_err() || self.step().await.is_break() {
                return;
            }
        }
    }

    /// Makes a random call. Breaks when the task ends.
    async fn step(&self) -> ControlFlow<()> {
        let path = self.random_path();
        // The width of each range is the call's probability in percent. `track_pending` reports a
        // hang. Single requests go through `Actor::call`, which uses `track_pending` itself.
        match self.process.random_below(100) {
            0..12 => self.create(&path).await,
            12..24 => self.set_data(&path).await,
            24..27 => self.delete(&path).await,
            27..40 => self.get_data(&path).await,
            40..45 => self.exists(&path).await,
            45..51 => self.get_children(&path).await,
            51..54 => self.multi(&path).await,
            54..57 => self.multi_read(&path).await,
            57..65 => self.watch(&path).await,
            65..71 => self.watch_persistently(&path).await,
            71..74 => self.unwatch(),
            74..79 => self.track_pending("pipeline", self.pipeline()).await,
            79..83 => self.read_after_sync(&path).await,
            83..86 => self.protected_call().await,
            86..95 => self.rare_call(&path).await,
            95..98 => self.track_pending("burst", self.burst(&path)).await,
            _ => return self.leave_or_await_connection().await,
        }
        ControlFlow::Continue(())
    }

    /// Closes, detaches or drops the client, which ends this task, or just waits for a connection.
    async fn leave_or_await_connection(&self) -> ControlFlow<()> {
        match self.process.random_below(8) {
            0 => {
                self.process.count("close");
                // Faults may keep the close from completing.
                _ = self.client.close().await;
                ControlFlow::Break(())
            }
            1 => {
                // Leaves the session open. A later process may resume it with the ticket.
                if let Some(ticket) = self.client.detach() {
                    self.process.count("hand over");
                    self.shared.borrow_mut().tickets.push(ticket);
                }
                ControlFlow::Break(())
            }
            2 => {
                self.process.count("leave by dropping");
                // The client must close by itself once its last handle is dropped. This task holds
                // a handle, and so does the task that polls `watch_set`, so end both.
                self.watch_set.borrow_mut().stop_polling();
                ControlFlow::Break(())
            }
            _ => {
                let limit = self.process.random_millis(1, 500);
                let connected = self.client.timeout(limit, self.client.connected()).await;
                if connected.is_err_and(|error| matches!(error.kind(), ErrorKind::TimedOut { .. })) {
                    self.process.note(|| "is not connected in time".to_owned());
                }
                ControlFlow::Continue(())
            }
        }
    }

    /// Returns a random path, as the client sees it.
    fn random_path(&self) -> String {
        let paths = if self.client.root().is_none() { &PATHS[..] } else { &PATHS_IN_CHROOT[..] };
        self.process.choose(paths).to_owned()
    }

    fn server_path(&self, path: &str) -> String {
        self.client.root().to_server(path).into_owned()
    }

    /// Returns data that identifies a write: a unique 8-byte number, and padding that is mostly
    /// short.
    fn unique_payload(&self) -> Bytes {
        let number = self.shared.borrow_mut().ledger.next_number();
        let padding = self
            .process
            .rng(|rng| if rng.once_in(10) { rng.between(100, 9_000) } else { rng.between(0, 20) + rng.rare_size() });
        let mut payload = BytesMut::with_capacity(8 + padding);
        payload.put_u64(number);
        payload.put_bytes(b'.', padding);
        payload.freeze()
    }
}
