//! The sessions and their expiry.
//!
//! A session without a message for its timeout expires at the next tick, together with all others
//! of that tick. So it lives for at least its timeout, and at most one tick longer. Times are whole
//! milliseconds since the origin.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use zk_proto::SessionId;

use super::{connections::ConnectionSlot, tree::DeterministicMap};

#[derive(Clone)]
pub(super) struct Session {
    pub(super) timeout_ms: i32,
    pub(super) connection: Option<ConnectionSlot>,
    /// Whether this is a local session, created while the server was read-only.
    pub(super) is_local: bool,
    pub(super) ephemerals: BTreeSet<Arc<str>>,
    /// The size of `ephemerals` in the transaction that ends the session. Each path takes its bytes
    /// and a 4-byte length.
    pub(super) ephemeral_bytes: usize,
    /// When the session expires. Zero while its timer is stopped, so that it cannot expire.
    expires_ms: u64,
}

impl Session {
    pub(super) fn add_ephemeral(&mut self, path: &Arc<str>) {
        if self.ephemerals.insert(path.clone()) {
            self.ephemeral_bytes += 4 + path.len();
        }
    }

    pub(super) fn remove_ephemeral(&mut self, path: &str) {
        if self.ephemerals.remove(path) {
            self.ephemeral_bytes -= 4 + path.len();
        }
    }

    /// Returns when the session expires, unless its timer is stopped.
    pub(super) fn expires_ms(&self) -> Option<u64> {
        (self.expires_ms > 0).then_some(self.expires_ms)
    }
}

#[derive(Clone)]
pub(super) struct Sessions {
    tick_ms: u64,
    next_id: u64,
    by_id: DeterministicMap<SessionId, Session>,
    /// The sessions that expire at each tick.
    ticks: BTreeMap<u64, BTreeSet<SessionId>>,
}

impl Sessions {
    pub(super) fn new(tick_ms: u64) -> Self {
        Self { tick_ms, next_id: 1, by_id: DeterministicMap::default(), ticks: BTreeMap::new() }
    }

    /// Restarts the numbering of sessions as a real server does at startup, but never lowers it.
    /// From the top, an id has 8 bits of `server_id`, the low 40 bits of `time_ms`, and a 16-bit
    /// counter.
    pub(super) fn seed_ids(&mut self, server_id: u8, time_ms: i64) {
        let time_bits = ((time_ms as u64) << 24) >> 8;
        let first = (u64::from(server_id) << 56) | time_bits;
        self.next_id = self.next_id.max(first);
    }

    pub(super) fn take_id(&mut self) -> SessionId {
        let id = SessionId(self.next_id as i64);
        self.next_id += 1;
        id
    }

    /// Returns what [`take_id`](Self::take_id) returns next.
    pub(super) fn peek_id(&self) -> SessionId {
        SessionId(self.next_id as i64)
    }

    /// Adds a global session unless the id exists. Its timer starts only with the first `touch`.
    pub(super) fn add(&mut self, id: SessionId, timeout_ms: i32) {
        self.insert(id, timeout_ms, false);
    }

    /// Like [`add`](Self::add), for a local session of a read-only server.
    pub(super) fn add_local(&mut self, id: SessionId, timeout_ms: i32) {
        self.insert(id, timeout_ms, true);
    }

    fn insert(&mut self, id: SessionId, timeout_ms: i32, is_local: bool) {
        self.by_id.entry(id).or_insert_with(|| Session {
            timeout_ms,
            connection: None,
            is_local,
            ephemerals: BTreeSet::new(),
            ephemeral_bytes: 0,
            expires_ms: 0,
        });
    }

    pub(super) fn get(&self, id: SessionId) -> Option<&Session> {
        self.by_id.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.by_id.get_mut(&id)
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns all ids, in order.
    pub(super) fn ids(&self) -> Vec<SessionId> {
        let mut ids: Vec<_> = self.by_id.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// Restarts a session's timeout, because its client has sent something.
    pub(super) fn touch(&mut self, id: SessionId, timeout_ms: i32, now_ms: u64) {
        let expires_ms = expiry_ms(now_ms, timeout_ms, self.tick_ms);
        let Some(session) = self.by_id.get_mut(&id) else { return };
        if session.expires_ms == expires_ms {
            return;
        }
        let before = std::mem::replace(&mut session.expires_ms, expires_ms);
        self.unschedule_expiry(before, id);
        self.ticks.entry(expires_ms).or_default().insert(id);
    }

    pub(super) fn remove(&mut self, id: SessionId) -> Option<Session> {
        let session = self.by_id.remove(&id)?;
        self.unschedule_expiry(session.expires_ms, id);
        Some(session)
    }

    fn unschedule_expiry(&mut self, expires_ms: u64, id: SessionId) {
        if let Some(ids) = self.ticks.get_mut(&expires_ms) {
            ids.remove(&id);
            if ids.is_empty() {
                self.ticks.remove(&expires_ms);
            }
        }
    }

    pub(super) fn next_expiry_ms(&self) -> Option<u64> {
        self.ticks.first_key_value().map(|(expires_ms, _)| *expires_ms)
    }

    /// Returns a session that has expired. It stays until the caller removes it.
    pub(super) fn first_expired(&self, now_ms: u64) -> Option<SessionId> {
        let (expires_ms, ids) = self.ticks.first_key_value()?;
        if *expires_ms <= now_ms { ids.first().copied() } else { None }
    }

    /// Stops the timer of a session until it is touched.
    pub(super) fn stop_timer(&mut self, id: SessionId) {
        let Some(session) = self.by_id.get_mut(&id) else { return };
        let before = std::mem::take(&mut session.expires_ms);
        self.unschedule_expiry(before, id);
    }

    pub(super) fn stop_all_timers(&mut self) {
        self.ticks.clear();
        self.by_id.values_mut().for_each(|session| session.expires_ms = 0);
    }

    /// Forgets the local sessions, and stops the timers of the others.
    pub(super) fn forget_local(&mut self) {
        self.stop_all_timers();
        self.by_id.retain(|_, session| !session.is_local);
    }

    /// Forgets the local sessions, and gives all others their full timeout from now on.
    pub(super) fn restart_global_sessions(&mut self, now_ms: u64) {
        self.forget_local();
        for id in self.ids() {
            let timeout_ms = self.by_id.get(&id).map_or(0, |session| session.timeout_ms);
            self.touch(id, timeout_ms, now_ms);
        }
    }

    /// Replaces the sessions with those of a backup, without connections and with stopped timers.
    /// The ids of the discarded sessions are not used again.
    pub(super) fn restore(&mut self, backup: Self) {
        self.by_id = backup.by_id;
        self.by_id.values_mut().for_each(|session| session.connection = None);
        self.stop_all_timers();
    }

    pub(super) fn ticks(&self) -> &BTreeMap<u64, BTreeSet<SessionId>> {
        &self.ticks
    }
}

/// Returns the end of the tick in which the timeout elapses.
fn expiry_ms(now_ms: u64, timeout_ms: i32, tick_ms: u64) -> u64 {
    let due_ms = now_ms.saturating_add(u64::try_from(timeout_ms).unwrap_or(0));
    (due_ms / tick_ms + 1).saturating_mul(tick_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_start_with_the_server_id_and_increase() {
        let mut sessions = Sessions::new(100);
        sessions.seed_ids(1, 0x0123_4567_89AB_CDEF);

        let ids = [sessions.take_id(), sessions.take_id()];

        assert_eq!(ids, [SessionId(0x0167_89AB_CDEF_0000), SessionId(0x0167_89AB_CDEF_0001)]);
    }

    #[test]
    fn ids_never_count_backwards() {
        let mut sessions = Sessions::new(100);
        sessions.seed_ids(1, 1);
        let first = sessions.take_id();
        sessions.seed_ids(1, 1);

        assert!(sessions.take_id() > first);
    }
}
