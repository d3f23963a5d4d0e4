//! An exclusive lease that ends at a wall-clock time, and survives the session and the process.
//!
//! [`TimeLease`] writes the holder and the end of the lease into a node, under a lock. [`Record`]
//! is that node's data. Begin reading at [`TimeLease::obtain_now`].

mod record;

use core::{cmp::Reverse, fmt, time::Duration};
use std::{sync::Arc, time::SystemTime};

use self::record::{Parsed, Record, lease_end};
use super::{
    AcquireCall,
    lock::{Lock, LockGuard, LockLayout},
};
use crate::{
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        data::update::Found,
        nodes::{cleanup::child, open_node::is_more_open},
        requests::session::{
            is_temporary_refusal, retry_in_any_session, sync_if_possible_then_read, wait_if_retryable,
        },
        tasks::{
            background_poll::run_in_background,
            futures::{join, join_all},
        },
    },
    record::{Acl, Stat},
    request::{Create2, Op, SetData, Version},
    session::Sent,
};

const RECORD_NODE: &str = "lease_holder";

/// An exclusive lease that ends at a wall-clock time, and survives the session and the process:
/// "this host runs the nightly job". Works beside kazoo's `NonBlockingLease`, without options.
///
/// ```
/// use std::time::{Duration, SystemTime};
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::TimeLease;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let lease = TimeLease::new(&client, "/leases/report", "host-7", SystemTime::now)?;
/// match lease.obtain_now(Duration::from_hours(1)).or_none().await? {
///     Some(until) => println!("ours until {until:?}"),
///     None => println!("another host has it"),
/// }
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// A client obtains the lease only if it is free, is already this client's, or has expired. No
/// other client obtains it at the same time.
///
/// Each client judges expiry **by its own clock**, the one passed to [`new`](Self::new). If that
/// clock is 5 s ahead, the client takes the lease 5 s early, while the holder still relies on it.
/// If it is behind, the client waits longer than necessary. So holders must stop early: if clocks
/// differ by at most 5 s, a holder that stops 5 s before `until` never overlaps with the next one.
/// Where that is not enough, use a [`Lock`].
///
/// Effects of faults and other events:
///
/// * **the holder obtains it again**: the lease lasts until the later of the two ends. To end it
///   sooner, call [`give_up`](Self::give_up)
/// * **the session or the process ends**: the holder keeps the lease until its end
/// * **connection lost before the reply**: the client retries, and sees whether it already has the
///   lease
/// * **the future is dropped**: the client may have the lease or not
/// * **the program [blocks](crate::recipes#blocking) the driver**: the lease still expires on time
/// * **the server [refuses](crate::recipes#when-the-server-refuses)**: the call fails, unless a
///   read shows that the lease is another holder's
/// * **another client deletes the node**: the lease is free
/// * **the node contains other data, or a later format**: [`ErrorKind::NotAValue`]; the node is not
///   changed
///
/// # Layout
///
/// As kazoo's `NonBlockingLease`: the node `lease_holder` below the path contains a JSON object
/// with `holder` and `end`, in UTC and whole seconds. Clients write it under a kazoo lock on the
/// path itself. So a call waits while another client is obtaining the lease, but not until the
/// lease ends.
#[doc(alias = "NonBlockingLease")]
#[derive(Clone)]
pub struct TimeLease {
    lock: Lock,
    client: Client,
    record_path: Arc<str>,
    holder: Arc<str>,
    acl: Option<Arc<[Acl]>>,
    now: Arc<dyn Fn() -> SystemTime + Send + Sync>,
}

impl TimeLease {
    /// Creates a lease at `path` for the holder of that name. Sends nothing yet.
    ///
    /// `now` is the clock. The client's driver calls it, so it must not block.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when `path` is not a valid path.
    pub fn new(
        client: &Client,
        path: &str,
        holder: &str,
        now: impl Fn() -> SystemTime + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        Self::with_clock(client, path, holder, Arc::new(now))
    }

    fn with_clock(
        client: &Client,
        path: &str,
        holder: &str,
        now: Arc<dyn Fn() -> SystemTime + Send + Sync>,
    ) -> Result<Self, Error> {
        let lock = Lock::new(client, path)?.layout(LockLayout::Kazoo).data(holder.as_bytes());
        Ok(Self {
            lock,
            client: client.for_recipe(),
            record_path: child(path, RECORD_NODE).into(),
            holder: holder.into(),
            acl: None,
            now,
        })
    }

    /// Sets the ACL of the nodes. Default: the client's
    /// [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.lock = self.lock.acl(acl);
        self.acl = Some(acl.into());
        self
    }

    /// Obtains or renews the lease for `duration` from now on, and returns its end. That is rounded
    /// down to a whole second. A renewal never moves the end back.
    ///
    /// # Errors
    ///
    /// * [`ErrorKind::NotAcquired`], with the holder's name and the end of its lease, if another
    ///   holder has it.
    /// * [`ErrorKind::NotAValue`] if the node contains a later format or other data.
    /// * [`ErrorKind::OpenNode`] if the node is more open than the [`acl`](Self::acl).
    /// * [`ErrorKind::TimedOut`] if the new lease has already ended, as after an outage. That can
    ///   also happen to a `duration` of about a second or less.
    /// * The client has ended, or the server returns an error.
    ///
    #[doc = burst_docs!(shares_contender)]
    #[doc(alias = "try_obtain")]
    pub fn obtain_now(&self, duration: Duration) -> AcquireCall<'_, SystemTime> {
        AcquireCall::new(async move { self.obtain(duration).await.map_err(self.at("TimeLease::obtain_now")) })
    }

    fn at(&self, operation: &'static str) -> impl FnOnce(Error) -> Error {
        self.client.at(operation, self.lock.path())
    }

    async fn obtain(&self, duration: Duration) -> Result<SystemTime, Error> {
        let until = self.client.with_request_timeout(self.obtain_without_timeout(duration)).await?;
        if until <= (self.now)() {
            let ended = Error::from(ErrorKind::TimedOut { sent: Sent::Perhaps });
            return Err(ended.with_message("the lease has ended before the call could return it"));
        }
        Ok(until)
    }

    async fn obtain_without_timeout(&self, duration: Duration) -> Result<SystemTime, Error> {
        let lease = self.clone();
        run_in_background(&self.client, async move { lease.lock_and_obtain(duration).await }).await
    }

    async fn lock_and_obtain(&self, duration: Duration) -> Result<SystemTime, Error> {
        loop {
            let guard = match self.lock.acquire().await {
                Ok(guard) => guard,
                // Even without the lock, a read can show that another holder has the lease.
                Err(error) => match self.read_without_lock(&error).await {
                    UnlockedRead::Record(record) if self.is_held_by_other(&record, (self.now)()) => {
                        return Err(record.not_acquired());
                    }
                    UnlockedRead::Record(_) | UnlockedRead::NoRecord | UnlockedRead::Unknown => return Err(error),
                },
            };
            let outcome = self.obtain_under_lock(&guard, duration).await;
            match outcome {
                Ok(leased) => {
                    // If the release fails, the client retries it in the background.
                    _ = guard.release().await;
                    return leased;
                }
                Err(error) if is_race(&error) => {}
                // If the write was applied after all, the retry only renews the lease.
                Err(error) => wait_if_retryable(&self.client, error).await?,
            }
        }
    }

    /// The inner error says why the record rules the lease out.
    async fn obtain_under_lock(
        &self,
        guard: &LockGuard,
        duration: Duration,
    ) -> Result<Result<SystemTime, Error>, Error> {
        let check_acl = is_more_open(&self.client, &self.record_path, self.acl.as_deref());
        let (found, is_open) = join(self.read_under_lock(guard), check_acl).await;
        let found = found?;
        let now = (self.now)();
        let mut end = lease_end(now, duration);
        match &found {
            Some((Parsed::Record(record), _)) if self.is_held_by_other(record, now) => {
                return Ok(Err(record.not_acquired()));
            }
            Some((Parsed::OtherVersion | Parsed::Unreadable, _)) => {
                return Ok(Err(ErrorKind::NotAValue(format!("{} is not a lease", self.record_path).into()).into()));
            }
            // Another task or process of this holder may rely on the old end.
            Some((Parsed::Record(record), _)) if self.is_own(record) => end = end.max(record.end),
            // The lease has expired, or is free.
            Some((Parsed::Record(_), _)) | None => {}
        }
        if is_open? {
            return Ok(Err(ErrorKind::OpenNode((*self.record_path).into()).into()));
        }
        let record = Record { holder: self.holder.to_string(), end };
        let data = record.to_json();
        let write = match found {
            Some((_, stat)) => Op::SetData(SetData {
                path: &self.record_path,
                data: data.into(),
                version: Version::Exactly(stat.version),
            }),
            None => Op::Create(Create2 { acl: self.acl.as_deref(), ..Create2::new(&self.record_path, data) }),
        };
        // A fenced transaction fails unless the lock's node still exists.
        guard.fenced_multi().op(write).await?;
        Ok(Ok(record.end))
    }

    fn is_own(&self, record: &Record) -> bool {
        *record.holder == *self.holder
    }

    /// Returns the end of the lease if the caller is its last holder. Takes no lock.
    async fn read_own_end(&self) -> Result<Option<SystemTime>, Error> {
        let found = match Found::read(&self.client, &self.record_path).await {
            // The caller could not renew this lease, but may get another.
            Err(error) if error.is_server_code(ErrorCode::NoAuth) => None,
            found => found?,
        };
        Ok(match found.map(|found| Record::parse(&found.data)) {
            Some(Parsed::Record(record)) if self.is_own(&record) => Some(record.end),
            Some(Parsed::Record(_) | Parsed::OtherVersion | Parsed::Unreadable) | None => None,
        })
    }

    fn is_held_by_other(&self, record: &Record, now: SystemTime) -> bool {
        !self.is_own(record) && now < record.end
    }

    /// Reads the record, but only if an ACL, a quota or a read-only server caused `lock_error`.
    async fn read_without_lock(&self, lock_error: &Error) -> UnlockedRead {
        if !is_temporary_refusal(lock_error) {
            return UnlockedRead::Unknown;
        }
        let read =
            retry_in_any_session(&self.client, || Found::read_after_sync_if_possible(&self.client, &self.record_path))
                .await;
        let Ok(found) = read else { return UnlockedRead::Unknown };
        match found.map(|found| Record::parse(&found.data)) {
            Some(Parsed::Record(record)) => UnlockedRead::Record(record),
            Some(Parsed::OtherVersion | Parsed::Unreadable) | None => UnlockedRead::NoRecord,
        }
    }

    async fn read_under_lock(&self, guard: &LockGuard) -> Result<Option<(Parsed, Stat)>, Error> {
        // No `sync` is needed. The previous lock holder wrote before its lock node was deleted, and
        // this client has already seen that the lock node is gone.
        match self.client.get_data(&self.record_path).in_session(guard.session()).await {
            Ok((data, stat)) => Ok(Some((Record::parse(&data), stat))),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Gives up the lease if the caller was its last holder, and returns whether it was. That is
    /// true even if the lease has expired, so compare the lease's end with your clock to learn
    /// whether the work finished in time.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server returns an error. In an outage, the call fails with
    /// [`ErrorKind::TimedOut`] once the session is
    /// [presumed lost](crate::session::State::PresumedLost). The lease may then last until its end.
    ///
    #[doc = burst_docs!(shares_contender)]
    pub async fn give_up(&self) -> Result<bool, Error> {
        self.client.fail_if_cut_off(self.give_up_without_timeout()).await.map_err(self.at("TimeLease::give_up"))
    }

    async fn give_up_without_timeout(&self) -> Result<bool, Error> {
        let lease = self.clone();
        run_in_background(&self.client, async move { lease.lock_and_give_up().await }).await
    }

    async fn lock_and_give_up(&self) -> Result<bool, Error> {
        // Kept across retries: a delete whose reply was lost may have removed the record.
        let mut was_held = false;
        loop {
            let guard = match self.lock.acquire().await {
                Ok(guard) => guard,
                Err(error) => match self.read_without_lock(&error).await {
                    // The caller does not hold the lease, so there is nothing to delete.
                    UnlockedRead::NoRecord => return Ok(was_held),
                    UnlockedRead::Record(record) if !self.is_own(&record) => return Ok(was_held),
                    UnlockedRead::Record(_) | UnlockedRead::Unknown => return Err(error),
                },
            };
            let outcome = match self.read_under_lock(&guard).await {
                Ok(Some((Parsed::Record(record), stat))) if self.is_own(&record) => {
                    was_held = true;
                    guard.fenced_multi().delete(&self.record_path, stat.version).await.map(|_| ())
                }
                Ok(_) => Ok(()),
                Err(error) => Err(error),
            };
            match outcome {
                Ok(()) => {
                    _ = guard.release().await;
                    return Ok(was_held);
                }
                Err(error) if is_race(&error) => {}
                Err(error) => wait_if_retryable(&self.client, error).await?,
            }
        }
    }
}

impl fmt::Debug for TimeLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TimeLease")
            .field("node", &self.record_path)
            .field("holder", &self.holder)
            .finish_non_exhaustive()
    }
}

/// What a client that has failed to acquire the lock knows about the lease's node.
enum UnlockedRead {
    Record(Record),
    /// The node is missing, or has no valid record.
    NoRecord,
    /// The node was not read, or the read has failed too.
    Unknown,
}

/// Returns whether another client has bypassed the lock: it has changed the record, or deleted this
/// client's lock node. The caller can start over at once.
fn is_race(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::BadVersion | ErrorCode::NoNode | ErrorCode::NodeExists))
}

/// Several leases below one path, for at most `count` holders at a time. A holder renews its own
/// lease, or else takes the first free one. The layout is that of kazoo's `MultiNonBlockingLease`,
/// with the names `0`, `1`, and so on.
#[doc(alias = "MultiNonBlockingLease")]
#[derive(Clone, Debug)]
pub struct MultiTimeLease {
    client: Client,
    path: Arc<str>,
    leases: Vec<TimeLease>,
}

impl MultiTimeLease {
    /// Creates `count` leases below `path`. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when `path` is not a valid path.
    pub fn new(
        client: &Client,
        path: &str,
        count: usize,
        holder: &str,
        now: impl Fn() -> SystemTime + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let now: Arc<dyn Fn() -> SystemTime + Send + Sync> = Arc::new(now);
        let lease =
            |number: usize| TimeLease::with_clock(client, &child(path, &number.to_string()), holder, now.clone());
        let leases = (0..count).map(lease).collect::<Result<_, _>>()?;
        Ok(Self { client: client.for_recipe(), path: path.into(), leases })
    }

    /// Sets the ACL of the nodes. Default: the client's
    /// [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(self, acl: &[Acl]) -> Self {
        Self { leases: self.leases.into_iter().map(|lease| lease.acl(acl)).collect(), ..self }
    }

    /// Obtains or renews one of the leases for `duration` from now on, and returns its number and
    /// its end. Fails with [`ErrorKind::NotAcquired`] when others hold all of them. An
    /// unreadable lease counts as held.
    ///
    /// # Errors
    ///
    /// As [`TimeLease::obtain_now`].
    ///
    #[doc = burst_docs!(shares_contender)]
    #[doc(alias = "try_obtain")]
    pub fn obtain_now(&self, duration: Duration) -> AcquireCall<'_, (usize, SystemTime)> {
        AcquireCall::giving_up(None, self.client.at("MultiTimeLease::obtain_now", &self.path), async move {
            let own_ends = self.client.with_request_timeout(self.read_own_ends()).await?;
            let mut leases: Vec<_> = self.leases.iter().enumerate().zip(own_ends).collect();
            // The holder's latest lease comes first. Those of other holders keep their order.
            leases.sort_by_key(|(_, own_end)| Reverse(*own_end));
            for ((number, lease), _) in leases {
                match lease.obtain(duration).await {
                    Ok(until) => return Ok(Some((number, until))),
                    Err(error) if matches!(error.kind(), ErrorKind::NotAcquired { .. } | ErrorKind::NotAValue(_)) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(None)
        })
    }

    /// Reads after a `sync`, because an earlier process of the holder may have used another server.
    async fn read_own_ends(&self) -> Result<Vec<Option<SystemTime>>, Error> {
        let read_all =
            || async { join_all(self.leases.iter().map(TimeLease::read_own_end)).await.into_iter().collect() };
        retry_in_any_session(&self.client, || sync_if_possible_then_read(self.client.sync(&self.path), read_all()))
            .await
    }
}
