//! Keeps requests that were queued before a reconnect from replacing a persistent watch.
//!
//! Before 3.9, a server keeps only the last watch mode set on a path (ZOOKEEPER-4466). So a new
//! watch may have to get its events from an existing persistent watch, which then *carries* it:
//!
//! * A read, such as `getData`, omits its watch flag.
//! * An `addWatch` on a path with a recursive watch asks for the recursive mode too.
//!
//! The session decides that when it encodes the request. After a reconnect, the watches or the
//! server's version may differ, so more requests may need this change.

use alloc::collections::BTreeMap;

use crate::{
    code::OpCode,
    session::{
        requests::send_queue::SendQueue,
        watches::{
            Registry, WireMode,
            lists::{KindSet, persistent_kinds},
        },
    },
};

impl<W: Clone> Registry<W> {
    /// Patches queued requests that would replace a watch. Call it on a new connection, after
    /// replaying all watches (`setWatches`) and before sending any queued request.
    ///
    /// Only the last byte changes: a read ends with its watch flag, an `addWatch` with its mode.
    #[cold]
    pub(in crate::session) fn adapt_queued_watch_requests<T>(&mut self, send_queue: &mut SendQueue<T>) {
        // For each path, the persistent kinds that earlier requests in the queue will set.
        let mut queued_kinds = BTreeMap::new();
        send_queue.rewrite_watch_flags(|entry| {
            let id = entry.watch()?;
            let watch = self.slots.get(id)?;
            let path = watch.path;
            let kind = watch.kind;
            let queued = queued_kinds.get(&path).copied().unwrap_or(KindSet::EMPTY);
            let existing = persistent_kinds(self.paths.get(path).on_server).union(queued);

            // The request of a carried watch has already been patched.
            let patch =
                if watch.carried { None } else { last_byte_for(self.wire_mode_given_kinds(existing, kind), entry.op) };
            if patch.is_some() {
                self.change(id, path, |watch| watch.carried = true);
            }
            if kind.is_persistent() {
                // Read the watch again: if it was just patched, it now requests the recursive kind.
                queued_kinds.insert(path, queued.with(self.slots.get(id)?.requested_kind()));
            }
            patch
        });
    }
}

/// Returns the request's new last byte, or `None` if it can stay as it is.
fn last_byte_for(wire_mode: WireMode, op: OpCode) -> Option<u8> {
    const NO_WATCH: u8 = 0;
    const MODE_RECURSIVE: u8 = 1;
    match (wire_mode, op) {
        (WireMode::WithoutFlag, OpCode::Exists | OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2) => {
            Some(NO_WATCH)
        }
        (WireMode::Recursive, OpCode::AddWatch) => Some(MODE_RECURSIVE),
        _ => None,
    }
}
