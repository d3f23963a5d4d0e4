//! Classifies a failed connection by its error message.
//!
//! Event loops pass in their transport errors as text. The phrases here are those of the standard
//! library and of the systems' C libraries. Windows translates its messages, so its error numbers
//! are listed too. They match the end of a message such as `... (os error 10061)`.
//!
//! The result is an `Obstacle`, the kind of failure. It is *proven* unless the failure could also
//! have another cause.

use super::{Classified, ErrorSource, Obstacle, closed_by_peer, proven};
use crate::Stage;

const REFUSED: &[&str] = &["connection refused", "actively refused", "os error 10061)"];
const NO_ROUTE: &[&str] =
    &["unreachable", "no route", "timed out", "is down", "os error 10051)", "os error 10060)", "os error 10065)"];
const CLOSED: &[&str] =
    &["closed", "reset", "broken pipe", "end of file", "end of stream", "not connected", "os error 10054)"];
const LOOKUP_FAILED: &[&str] =
    &["name does not resolve", "name has no address", "failed to lookup", "os error 11001)", "os error 11002)"];
/// No file descriptor, port, memory or thread is left, or a firewall or sandbox forbids the socket.
const LOCAL: &[&str] = &[
    "too many open files",
    "no file descriptors",
    "assign requested address",
    "address not available",
    "address already in use",
    "address in use",
    "address family not supported",
    "no buffer space",
    "allocate memory",
    "out of memory",
    "resource temporarily unavailable",
    "permission denied",
    "operation not permitted",
    "os error 10013)",
    "os error 10024)",
    "os error 10048)",
    "os error 10049)",
    "os error 10055)",
];

/// Classifies an error text. This library prefixes the errors of TLS with `TLS: `, and those of a
/// custom connector with `connector: `. `stage` is how far the dial had got, if that is known.
pub(super) fn classify(text: &str, stage: Option<Stage>) -> Classified {
    let text = text.to_ascii_lowercase();
    let has = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    // Counts as proven because it names no cause: the user just sees the error's text.
    let unclassified = proven(Obstacle::Error(ErrorSource::Other));
    if text.starts_with("tls: ") {
        if has(&["has closed the connection"]) {
            return closed_by_peer(stage);
        }
        let source = if has(&["answer is http"]) { ErrorSource::Protocol } else { ErrorSource::Tls };
        return proven(Obstacle::Error(source));
    }
    // A custom connector may dial through a proxy. "Permission denied" or "connection refused" may
    // then come from the proxy, and proves nothing about this machine or the server.
    let may_be_about_proxy = text.starts_with("connector: ");
    // The text can have one error per address. A refusal outweighs a local error, which may only
    // mean that this machine cannot use the name's IPv6 addresses.
    if has(LOCAL) && !has(REFUSED) {
        return Classified { obstacle: Obstacle::Error(ErrorSource::LocalMachine), is_proven: !may_be_about_proxy };
    }
    if has(LOOKUP_FAILED) {
        // After a failed lookup, the driver dials the last known addresses. A `stage` past `Lookup`
        // means that this dial has failed too, so the lookup is not the only obstacle.
        let is_proven = matches!(stage, None | Some(Stage::Lookup));
        return Classified { obstacle: Obstacle::Error(ErrorSource::Lookup), is_proven };
    }
    if may_be_about_proxy {
        return unclassified;
    }
    if has(REFUSED) {
        return proven(Obstacle::Refused);
    }
    if has(NO_ROUTE) {
        return proven(Obstacle::Unreachable);
    }
    if has(CLOSED) {
        return closed_by_peer(stage);
    }
    unclassified
}
