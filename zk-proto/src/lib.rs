//! The ZooKeeper client protocol as sans-IO state machines.
//!
//! A ZooKeeper client pipelines requests, receives replies and watch events, and keeps its session
//! alive across connections. In this crate, one deterministic state machine, the [`Session`],
//! implements all of that logic. Its inputs are bytes, the current time and a random seed. Its
//! outputs are bytes, deadlines and events. It opens no sockets, reads no clock and takes no
//! randomness from the system, so it can run under any runtime, in any event loop, in a fuzzer or
//! in a simulator.
//!
//! Most programs should use the adapter crate for their runtime instead, such as `zk-tokio`, which
//! re-exports everything that they need. Use this crate directly to embed the protocol in your own
//! event loop, to write a proxy, a server or a tool, or for fuzzing. A library can also depend on
//! this crate alone and accept a `Client` from its caller. Such a library works with every adapter;
//! the README has an example.
//!
//! # Module overview
//!
//! | module | contents |
//! |---|---|
//! | [`wire`] | frames and the primitives of jute, ZooKeeper's encoding; decoding never panics and uses bounded memory |
//! | [`record`] | all records of the protocol, for both clients and servers |
//! | [`request`] | the requests that a caller makes, and their replies |
//! | [`session`], [`Machine`] | the session, and how a loop drives it |
#![cfg_attr(
    feature = "client",
    doc = "| [`client`] | `Client`, watchers and the driver: the async API, for every runtime |"
)]
#![cfg_attr(
    feature = "recipes",
    doc = "| [`recipes`] | locks, elections, caches, queues and other coordination recipes |"
)]
#![cfg_attr(feature = "tls", doc = "| [`tls`] | a TLS layer that wraps any state machine |")]
#![cfg_attr(feature = "storage", doc = "| [`storage`] | what servers keep on disk: transaction logs and snapshots |")]
//! | [`Config`], [`ConnectString`] | configuration |
//! | [`metrics`] | counters and latencies of a session |
//! | [`code`], [`acl`], [`path`], [`sasl`] | the protocol's numbers, permissions, paths, and SASL |
//!
#![doc = include_str!("../docs/features.md")]
//!
//! # Driving a session manually
//!
//! This example makes the calls of an event loop, for one connection. [`Machine`] lists all calls
//! that a loop needs, in their order, and `Pump` makes them for you on any non-blocking stream.
//! There is no real server here: the example builds the server's replies from [`record`] types.
//!
//! ```
//! use std::task::{Context, Waker};
//!
//! use bytes::{Buf, BytesMut};
//! use zk_proto::request::GetData;
//! use zk_proto::session::{Event, State, SubmitOptions};
//! use zk_proto::{Config, ConnectString, Instant, Machine, Session, Wants};
//! # use zk_proto::record::{ConnectResponse, GetDataResponse, ReplyHeader, Stat};
//! # use zk_proto::wire::{Encoder, Jute};
//! # use zk_proto::{SessionId, Zxid, code::ErrorCode};
//! # fn frame(parts: impl FnOnce(&mut Encoder<'_>)) -> BytesMut {
//! #     let mut body = BytesMut::new();
//! #     parts(&mut Encoder::new(&mut body));
//! #     let mut frame = BytesMut::from(&(body.len() as u32).to_be_bytes()[..]);
//! #     frame.unsplit(body);
//! #     frame
//! # }
//! # fn connect_response() -> BytesMut {
//! #     frame(|out| out.put(&ConnectResponse {
//! #         timeout_ms: 10_000, session_id: SessionId(7), passwd: vec![1; 16].into(),
//! #         read_only: Some(false), protocol_version: 0,
//! #     }))
//! # }
//! # fn get_data_reply() -> BytesMut {
//! #     frame(|out| {
//! #         out.put(&ReplyHeader { xid: 1, zxid: Zxid(42), err: ErrorCode::Ok });
//! #         out.put(&GetDataResponse { data: Some("hello".into()), stat: Stat::default() });
//! #     })
//! # }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let connect: ConnectString = "zk1:2181,zk2:2181/app".parse()?;
//! let mut seed = [0; 32];
//! getrandom::fill(&mut seed).expect("the system provides randomness");
//! let mut session: Session<&str> = Session::new(Config::from(connect), seed);
//!
//! // A request can be submitted at any time. Its tag is returned with the reply.
//! let request = GetData::new("/greeting");
//! let submitted = session.submit(&request, "my first request", SubmitOptions::default());
//! submitted.map_err(|refused| refused.reason)?;
//!
//! // Once it knows the time, the session wants a link. The loop connects, and reports that.
//! let mut now = Instant::ORIGIN;
//! session.handle_timeout(now);
//! let Wants::Link { id, server } = session.wants() else { panic!("a new session wants a link") };
//! println!("dialling {server}");
//! session.handle_connected(id, now);
//!
//! // Write the session's bytes to the socket, and pass in received bytes, in pieces of any size.
//! let mut input = BytesMut::new();
//! // The connect request has 49 bytes.
//! assert_eq!(session.poll_transmit(id, now).map(|bytes| bytes.remaining()), Some(49));
//! input.extend_from_slice(&connect_response());
//! session.handle_input(id, &mut input, now);
//! assert!(matches!(session.poll_event(), Some(Event::State(State::Connected { .. }))));
//!
//! let request = session.poll_transmit(id, now).expect("the request was waiting for this");
//! assert!(request.chunk().ends_with(b"/app/greeting\0"), "under its chroot, without a watch");
//! for byte in get_data_reply() {
//!     input.extend_from_slice(&[byte]);
//!     session.handle_input(id, &mut input, now);
//! }
//!
//! let Some(Event::Reply { tag, result: Ok(reply) }) = session.poll_event() else {
//!     panic!("the reply is complete")
//! };
//! assert_eq!(tag, "my first request");
//! assert_eq!(reply.decode::<GetData>()?.data.as_deref(), Some(&b"hello"[..]));
//!
//! // The loop may wait only if `poll_work` is pending. A client's driver runs its recipes in
//! // this call, and needs a waker that ends the wait.
//! assert!(session.poll_work(&mut Context::from_waker(Waker::noop()), now).is_pending());
//!
//! // The loop sleeps until the next deadline. Then a 12-byte ping is due.
//! now = session.poll_timeout().expect("a connected session has a heartbeat");
//! session.handle_timeout(now);
//! assert_eq!(session.poll_transmit(id, now).map(|ping| ping.remaining()), Some(12));
//! # Ok(())
//! # }
//! ```
#![cfg_attr(not(feature = "std"), no_std)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![warn(clippy::unwrap_used)]

extern crate alloc;

/// The crate's README, so that its code is compiled as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
pub struct Readme;

pub mod acl;
pub mod admin;
#[cfg(feature = "client")]
pub mod client;
pub mod code;
mod config;
mod errors;
#[cfg(feature = "arbitrary")]
pub mod fuzzing;
mod hash;
mod hosts;
mod ids;
#[doc(hidden)]
pub mod internal;
mod machine;
pub mod metrics;
pub mod path;
#[cfg(feature = "recipes")]
pub mod recipes;
#[macro_use]
pub mod record;
pub mod request;
mod rng;
pub mod sasl;
#[cfg(feature = "serde")]
mod serial;
pub mod session;
#[cfg(feature = "storage")]
pub mod storage;
#[cfg(feature = "std")]
mod system;
mod time;
#[cfg(feature = "tls")]
pub mod tls;
pub mod wire;

/// The type of node data; re-exported, so that programs need not depend on that crate themselves.
pub use bytes::Bytes;
#[doc(no_inline)]
pub use bytes::{Buf, BytesMut};
#[cfg(feature = "client")]
#[doc(no_inline)]
pub use client::{Client, Error, ErrorKind, OneShotWatcher, States, WatchEnd, Watcher};
#[doc(no_inline)]
pub use code::{AddWatchMode, CreateMode, ErrorCode};
pub use config::{AuthInfo, Config, Limits, SessionTicket};
pub use hosts::{
    Backoff, ConnectString, ConnectStringError, ConnectStringErrorReason, Preference, Security, Server, Servers,
};
pub use ids::{SessionId, Zxid};
pub use machine::{Action, Delivery, LinkId, Links, Machine, Stage, Transmit, Wants};
#[cfg(feature = "std")]
pub use machine::{Next, Pump};
pub use path::Chroot;
#[doc(no_inline)]
pub use record::{Acl, Stat};
pub use session::Session;
#[doc(no_inline)]
pub use session::{End, Sent, State, WatchedEvent, WatchedEventKind};
pub use time::Instant;
