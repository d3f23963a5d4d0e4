//! Reads the servers' clock, so that no delay depends on the wall clock of a host.
//!
//! A reading is the `mtime` of a write to `later`. The driver's monotonic clock extends it.

use core::time::Duration;
use std::sync::{Mutex, PoisonError};

use super::Schedule;
use crate::{
    Instant, SessionId,
    client::{Client, Error},
    recipes::{
        nodes::{
            cleanup::child,
            parents::{ensure_ancestors_of, with_parents},
        },
        queue::entries::store::in_one_session,
        requests::session::retry_in_session,
    },
};

/// How long a reading is used. Clocks drift apart by a few milliseconds in this time.
pub(super) const READING_LIFETIME: Duration = Duration::from_mins(1);

/// A write that took longer than this has probably waited for a connection, so it is repeated once.
const SLOW_READING: Duration = Duration::from_secs(1);

/// The resolution of `mtime`.
const RESOLUTION: Duration = Duration::from_millis(1);

/// The bounds of the servers' time, since 1970.
pub(super) struct ServerTime {
    pub(super) earliest: Duration,
    pub(super) latest: Duration,
}

/// The servers' clock showed `time` at some moment between `sent` and `received`.
#[derive(Clone, Copy)]
struct Reading {
    /// The next session may be with another ensemble.
    session: SessionId,
    time: Duration,
    sent: Instant,
    received: Instant,
}

/// Shared by all queues of a client.
#[derive(Default)]
struct LastReading(Mutex<Option<Reading>>);

impl Schedule<'_> {
    pub(super) async fn now(&self) -> Result<ServerTime, Error> {
        let client = &self.store.client;
        let last = client.shared_value::<LastReading>();
        let lock = || last.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = fresh_time(client).await?;
        let known = *lock();
        let is_usable = |reading: &Reading| {
            client.session() == Some(reading.session) && now.saturating_since(reading.received) < READING_LIFETIME
        };
        let reading = match known.filter(is_usable) {
            Some(reading) => reading,
            None => {
                let reading = Box::pin(self.read_clock()).await?;
                *lock() = Some(reading);
                reading
            }
        };
        let now = now.max(reading.received);
        Ok(ServerTime {
            earliest: reading.time + now.saturating_since(reading.received),
            latest: reading.time + now.saturating_since(reading.sent) + RESOLUTION,
        })
    }

    async fn read_clock(&self) -> Result<Reading, Error> {
        let read = || in_one_session(&self.store.client, |session| self.write_to_later(session));
        let (_, reading) = read().await?;
        if reading.received.saturating_since(reading.sent) > SLOW_READING { Ok(read().await?.1) } else { Ok(reading) }
    }

    async fn write_to_later(&self, session: SessionId) -> Result<Reading, Error> {
        let client = &self.store.client;
        let create = || async {
            let acl = self.store.acl_of_helpers(session, &self.store.path, &self.path).await?;
            ensure_ancestors_of(client, &child(&self.path, "bucket"), acl.as_deref()).await
        };
        let write = || async {
            let sent = fresh_time(client).await?;
            let stat = client.set_data(&self.path, b"").in_session(session).await?;
            let time = Duration::from_millis(u64::try_from(stat.mtime).unwrap_or(0));
            Ok(Reading { session, time, sent, received: client.driver_time() })
        };
        retry_in_session(client, || with_parents(create, write)).await
    }
}

/// The driver of an idle client has not read its clock for a while. A sleep makes it do so.
pub(super) async fn fresh_time(client: &Client) -> Result<Instant, Error> {
    client.sleep(Duration::ZERO).await?;
    Ok(client.driver_time())
}
