//! The `[limits]` table of a settings file.

use serde::Deserialize;
use zk_proto::Limits;

use crate::field;

/// Settings for the [`Limits`] of the same names. A size is a number of bytes, or a text such as
/// `"4MiB"`; `k`, `M` and `G` are powers of 1,024.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct LimitSettings {
    /// The largest request: the servers' `jute.maxbuffer`.
    #[serde(deserialize_with = "field::size")]
    pub send_frame_bytes: Option<usize>,
    /// The largest reply. Its default is at least `send_frame_bytes`.
    #[serde(deserialize_with = "field::size")]
    pub receive_frame_bytes: Option<usize>,
    /// How many requests may wait to be sent.
    #[serde(deserialize_with = "field::count")]
    pub backlog_requests: Option<usize>,
    /// How many bytes may wait to be sent.
    #[serde(deserialize_with = "field::size")]
    pub backlog_bytes: Option<usize>,
    /// How many requests may be in flight.
    #[serde(deserialize_with = "field::count")]
    pub in_flight_requests: Option<usize>,
    /// How many requests may be in flight before the server has answered any. The limit rises from
    /// this minimum as replies arrive.
    #[serde(deserialize_with = "field::count")]
    pub min_in_flight_requests: Option<usize>,
    /// How many reads the client may batch into one `multiRead` request.
    #[serde(deserialize_with = "field::count")]
    pub bundled_reads: Option<usize>,
    /// How many watches a session may have.
    #[serde(deserialize_with = "field::count")]
    pub watches: Option<usize>,
}

impl LimitSettings {
    pub(crate) fn or(self, lower: Self) -> Self {
        Self {
            send_frame_bytes: self.send_frame_bytes.or(lower.send_frame_bytes),
            receive_frame_bytes: self.receive_frame_bytes.or(lower.receive_frame_bytes),
            backlog_requests: self.backlog_requests.or(lower.backlog_requests),
            backlog_bytes: self.backlog_bytes.or(lower.backlog_bytes),
            min_in_flight_requests: self.min_in_flight_requests.or(lower.min_in_flight_requests),
            in_flight_requests: self.in_flight_requests.or(lower.in_flight_requests),
            bundled_reads: self.bundled_reads.or(lower.bundled_reads),
            watches: self.watches.or(lower.watches),
        }
    }

    /// Returns the default limits, changed by these settings.
    pub fn build(&self) -> Limits {
        let mut limits = Limits::default();
        limits.send_frame_bytes = self.send_frame_bytes.unwrap_or(limits.send_frame_bytes);
        limits.receive_frame_bytes =
            self.receive_frame_bytes.unwrap_or(limits.receive_frame_bytes.max(limits.send_frame_bytes));
        limits.backlog_requests = self.backlog_requests.unwrap_or(limits.backlog_requests);
        limits.backlog_bytes = self.backlog_bytes.unwrap_or(limits.backlog_bytes);
        limits.min_in_flight_requests = self.min_in_flight_requests.unwrap_or(limits.min_in_flight_requests);
        limits.in_flight_requests = self.in_flight_requests.unwrap_or(limits.in_flight_requests);
        limits.bundled_reads = self.bundled_reads.unwrap_or(limits.bundled_reads);
        limits.watches = self.watches.unwrap_or(limits.watches);
        limits
    }
}
