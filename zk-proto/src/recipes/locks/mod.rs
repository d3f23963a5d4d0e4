//! Locks, semaphores, leases and barriers, and jobs that run under a lock.
//!
//! Begin with [`Lock`].

// Begin reading at `contention/attempt.rs`, which decides that a lock is held.
//
// * `contention`: the queue of contenders that locks, semaphores and elections share.
// * `lock`: `Lock`, and the guard that follows the status of every holder.
// * `rw_lock`, `semaphore`, `multi_lock` and `jobs`: recipes that are built on those two.
// * `acquire_call`: the future of the calls that give up instead of waiting.
// * `time_lease`, `barrier` and `double_barrier`: recipes with nodes of their own.

mod acquire_call;
mod barrier;
pub(super) mod contention;
mod double_barrier;
mod jobs;
pub(super) mod lock;
mod multi_lock;
mod rw_lock;
mod semaphore;
mod time_lease;

pub use acquire_call::AcquireCall;
pub use barrier::Barrier;
pub use double_barrier::{DoubleBarrier, DoubleBarrierGuard, DoubleBarrierLayout};
pub use jobs::{Turn, run_every, run_once};
pub use lock::{FencingToken, Hold, Lock, LockGuard, LockLayout, LockStatus, Loss, revoke};
pub use multi_lock::{MultiLock, MultiLockGuard};
pub use rw_lock::{RwLock, RwLockLayout, WriteGuard};
pub use semaphore::{Lease, Leases, Maximum, Semaphore, SemaphoreLayout};
pub use time_lease::{MultiTimeLease, TimeLease};
