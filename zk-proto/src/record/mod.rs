//! The protocol's records, in both directions.
//!
//! A client encodes requests and decodes replies; a server, a proxy or a fuzzer does the reverse.
//! So every record here does both. They are plain data with the protocol's names and layouts. A
//! field that can be null is an `Option`, so encoding returns the bytes that were decoded. For
//! requests as a caller makes them, see [`request`](crate::request).
//!
//! A message consists of a length, a header ([`RequestHeader`], [`ReplyHeader`]), and at most one
//! record. The first message in each direction is [`ConnectRequest`] and [`ConnectResponse`],
//! without a header. Each operation has these records:
//!
//! | operation | request | response |
//! |---|---|---|
//! | create | [`CreateRequest`] | [`CreateResponse`] |
//! | create2, createContainer | [`CreateRequest`] | [`Create2Response`] |
//! | createTTL | [`CreateTtlRequest`] | [`Create2Response`] |
//! | delete | [`DeleteRequest`] | – |
//! | exists | [`ExistsRequest`] | [`ExistsResponse`] |
//! | getData | [`GetDataRequest`] | [`GetDataResponse`] |
//! | setData | [`SetDataRequest`] | [`SetDataResponse`] |
//! | getACL | [`GetAclRequest`] | [`GetAclResponse`] |
//! | setACL | [`SetAclRequest`] | [`SetAclResponse`] |
//! | getChildren | [`GetChildrenRequest`] | [`GetChildrenResponse`] |
//! | getChildren2 | [`GetChildren2Request`] | [`GetChildren2Response`] |
//! | sync | [`SyncRequest`] | [`SyncResponse`] |
//! | check (in a multi) | [`CheckVersionRequest`] | – |
//! | multi, multiRead | [`MultiRequest`] | [`MultiResponse`] |
//! | reconfig | [`ReconfigRequest`] | [`GetDataResponse`] |
//! | checkWatches, removeWatches | [`CheckWatchesRequest`], [`RemoveWatchesRequest`] | – |
//! | addWatch | [`AddWatchRequest`] | [`ErrorResponse`], with code 0 |
//! | setWatches, setWatches2 | [`SetWatches`], [`SetWatches2`] | – |
//! | getEphemerals | [`GetEphemeralsRequest`] | [`GetEphemeralsResponse`] |
//! | getAllChildrenNumber | [`GetAllChildrenNumberRequest`] | [`GetAllChildrenNumberResponse`] |
//! | whoAmI | – | [`WhoAmIResponse`] |
//! | auth | [`AuthPacket`] | – |
//! | sasl | [`GetSaslRequest`] | [`SetSaslResponse`] |
//! | ping, closeSession | – | – |
//! | notification | – | [`WatcherEvent`] |
//! | (internal) deleteContainer | [`DeleteContainerRequest`] | – |

#[macro_use]
mod macros;

mod multi;
mod operations;
mod replies;
mod requests;
mod stat;
mod table;
pub(crate) mod value;

pub use multi::{MultiEntry, MultiHeader, MultiOp, MultiRequest, MultiResponse, MultiResult};
pub use replies::*;
pub use requests::*;
pub use stat::{Acl, ClientInfo, Id, Stat};
pub use table::{RECORDS, RecordType, record_type};
pub use value::{FromValueError, Value};
