//! How recipes send requests, and retry them.
//!
//! | module | contents |
//! |---|---|
//! | [`session`] | waits for a session, retry loops, and reads after a `sync` |
//! | [`backoff`], [`retry_trigger`], [`retry_policy`] | when to retry |
//! | [`recheck`] | finds the changes for which a server sends no event |
//! | [`write_budget`] | limits the size of batched writes |
//!
//! # When a request fails
//!
//! [`ErrorClass`](session::ErrorClass) says what the client knows: the request is in doubt, its
//! session has ended, or the server has throttled or refused it. The functions below resend a
//! throttled request, and return other refusals to the caller.
//!
//! | a request that | use |
//! |---|---|
//! | can be resent in any session, such as a read | [`retry_in_any_session`](session::retry_in_any_session) |
//! | can be resent in its session only | [`retry_in_session`](session::retry_in_session) |
//! | is resent only when it is throttled | [`retry_throttled`](session::retry_throttled) |
//! | must see everything written so far | [`sync_then_read`](session::sync_then_read) |
//! | must not be applied twice, and creates a node | [`write_or_find`](super::lost_write::write_or_find) |
//! | creates an ephemeral node with a unique name | [`protected::create`](super::lost_write::protected::create) |
//! | changes a node that other clients change too | [`RetryLoop`](super::lost_write::retry_loop::RetryLoop) |
//! | is any other write that could land late | [`with_late_write_tracker`](super::lost_write::with_late_write_tracker) |
//! | needs the recipe's own node | [`ensure_container`](super::nodes::parents::ensure_container) |
//! | needs the ancestors of the recipe's node | [`ensure_ancestors_of`](super::nodes::parents::ensure_ancestors_of) |
//!
//! A stalled server may apply a write after the client has reconnected. So only
//! [`lost_write`](super::lost_write) may conclude that a write without a reply was not applied. Its
//! docs explain lost and late writes by example.
//!
//! # Waiting for a watch
//!
//! Wrap the watcher in a [`CheckedWatcher`](recheck::CheckedWatcher), because a server may withhold
//! its event.

pub(super) mod backoff;
pub(super) mod recheck;
pub(super) mod retry_policy;
pub(super) mod retry_trigger;
pub(super) mod session;
pub(super) mod write_budget;
