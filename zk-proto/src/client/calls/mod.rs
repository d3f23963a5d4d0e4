//! Requests from the caller's point of view.
//!
//! [`operations`] has the methods of [`Client`](super::Client) for single requests, and [`multi`]
//! has those for transactions. Each method returns a `Call` ([`call`]), which the caller can
//! configure and then awaits ([`call_future`]) or sends. [`response`] has the future of the reply.

// Documentation shows the methods of `Client` in the order of these modules.
mod operations;

pub(super) mod call;
pub(super) mod call_future;
#[cfg(feature = "recipes")]
mod for_recipes;
mod multi;
mod request_span;
pub(super) mod response;
