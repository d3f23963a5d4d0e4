//! Settings of a server.

use std::time::Duration;

use super::requests::sasl::Users;

/// The default of `znode.container.maxNeverUsedIntervalMs` since 3.10 (ZOOKEEPER-4915).
const CONTAINER_MAX_NEVER_USED: Duration = Duration::from_mins(5);

/// The release that the server imitates where releases differ.
///
/// Versions are ordered by their features: each has all the features of the earlier ones. The
/// exception is `Keeper26`, which sorts last but lacks a few operations of 3.9.
///
/// # How real releases differ
///
/// | | 3.4.14 | 3.6.2 | 3.9.4 |
/// |---|---|---|---|
/// | requests sent before an unsupported operation | applied; most replies are lost | applied; some replies are lost | as 3.6.2 |
/// | requests sent behind it | the first is applied | some or all are applied | as 3.6.2 |
/// | `create2` in a `multi` | `MarshallingError`, and the connection stays | applied | applied |
/// | a write to a read-only server | refused, ahead of the replies to earlier reads | the same | the same |
/// | a wrong SASL password | the connection is closed without a reply | `AuthFailed` | `AuthFailed` |
/// | no SASL if the server requires it | cannot be required | the session starts, and the first request fails | as 3.6.2 |
/// | a network in an ACL, `ip:10.0.0.0/8` | `InvalidAcl` | accepted | accepted |
/// | an IPv6 address in an ACL, `ip:::1` | `InvalidAcl` | `InvalidAcl` | accepted |
/// | a connect request with a null password | never answered | answered | answered |
/// | `/zookeeper/config` | missing | exists, except on a single server with data of 3.4 | exists |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Version {
    /// ClickHouse Keeper before its feature flags (23.2 and earlier).
    ///
    /// * Sessions: none is resumed. Each connection gets a new one, and the old one expires with
    ///   its ephemeral nodes. The request that closes a session gets no reply. A restart closes
    ///   the sessions of all connections.
    /// * Handshake: the request must have a password of 16 bytes. The response has no read-only
    ///   flag, and a password of zeros.
    /// * Operations: those of 3.4 except `setWatches` and SASL. A `check` outside of a multi is
    ///   answered. An unknown or invalid request closes the connection, without an answer.
    /// * Authentication: by digest. A refusal leaves the connection open.
    /// * Watches: a deleted node fires its data watches and its child watches separately, whether
    ///   the client may read it or not.
    /// * Nodes: there is `/keeper`, and no `/zookeeper`. Writes to `/keeper` and below fail with
    ///   `BadArguments`, and deleting `/` with `NotEmpty`. Null data is read as empty data.
    /// * ACLs: only `digest` and `auth` entries are kept, and an empty ACL allows everything.
    ///   `getACL` never hides a digest's hash.
    /// * Stats: setting a child's data increments the parent's `cversion`. Deleting a child does
    ///   not change the parent's `pzxid`.
    ///
    /// Not imitated: its own operations (500 and above), replies to pings that overtake others, its
    /// four-letter words, and its handling of create modes that 3.4 does not have. The limits for
    /// session timeouts and request sizes are those of [`Options`], not Keeper's defaults.
    Keeper,
    /// 3.4.14: as 3.5, without `create2`, containers, nodes with TTL, `reconfig` and the
    /// configuration node, and without operations on watches except `setWatches`. It answers an
    /// unknown operation with an error, ahead of pending replies, and closes the connection.
    V3_4,
    /// 3.5.10: as 3.8, without persistent watches, `multiRead`, `getEphemerals`,
    /// `getAllChildrenNumber` and `whoAmI`. A client gets events of a node that it may not read.
    V3_5,
    /// 3.8.0 with the security fix that filters watch events by ACL. Unlike in 3.9:
    ///
    /// * A connection has one watch mode per path: the last one set.
    /// * Watch events have no zxid.
    /// * `removeWatches` lacks the types for persistent and recursive watches (4 and 5).
    /// * `exists` needs no READ permission.
    /// * A `create2` in a multi is answered as a `create`.
    /// * A successful `check` outside of a multi is never answered.
    V3_8,
    /// 3.9.3.
    #[default]
    V3_9,
    /// 3.10.0, after its source. Unlike in 3.9.3:
    ///
    /// * A container that never had a child is deleted five minutes after its last change.
    /// * A `multiRead` of more than 1,000 reads or 64 MiB fails with `BadArguments`, as it does
    ///   since 3.8.8 and 3.9.7.
    /// * Replayed events are always [filtered by ACL](Options::withhold_replayed_events).
    ///
    /// Not imitated: its refusal of DIGEST-MD5 in FIPS mode, and that a node's version skips -1.
    V3_10,
    /// ClickHouse Keeper 26.6 with all feature flags on, reached at a follower.
    /// It has the features of 3.9 except `getEphemerals`, `getAllChildrenNumber`, `whoAmI` and
    /// SASL. The node `/keeper/feature_flags` lists its features.
    ///
    /// * Sessions, the handshake, authentication, stats and invalid requests are as in
    ///   [`Keeper`](Self::Keeper). Reads do not keep a session alive; pings and writes do.
    /// * ACLs keep `world:anyone` entries too, except for `world:anyone:cdrwa`. So the open ACL is
    ///   stored as an empty one, and beside other entries, only those grant access.
    /// * Each kind of watch is kept separately and sends its own event, whether the client may read
    ///   the node or not. The event of a recursive watch has the watched path, not that of the
    ///   changed node.
    /// * TTL nodes cannot have children.
    /// * The sequence counter has 64 bits, so number 2147483648 follows 2147483647.
    /// * In a `multiRead`, the result of a failed read has no body. Its header has the read's
    ///   operation code and the error.
    /// * In a multi, the result for a container or TTL node has the operation code of its request.
    ///
    /// Not imitated: the owner that the real server reports in a container's `Stat`, and everything
    /// that is not imitated for `Keeper`.
    Keeper26,
}

impl Version {
    /// Returns whether this is ClickHouse Keeper.
    pub(super) fn is_keeper(self) -> bool {
        matches!(self, Self::Keeper | Self::Keeper26)
    }
}

/// How a server that is cut off from its ensemble serves read-only clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadOnly {
    /// It creates local sessions. Clients can resume them at this server only, until it rejoins the
    /// ensemble.
    LocalSessions,
    /// It has no local sessions, which is the default of real servers. It answers a connect request
    /// by a bare header with the error `NotReadOnly`, and nothing after that.
    NoSessions,
}

/// The order in which children are listed and ephemeral nodes are deleted. Clients must not rely on
/// it, since on real servers it depends on hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// By name.
    #[default]
    Sorted,
    /// A different order each time, from the server's seed.
    Shuffled,
    /// Every name is moved from its sorted position. The same list has the same order each time.
    Unsorted,
}

/// Settings of a [`Server`](super::Server).
///
/// The defaults are those of the real servers that `zk_testing::ensemble` starts, so that a test
/// can run against either: a tick of 500 ms, session timeouts of 1 to 60 seconds, TTL nodes, all
/// four-letter words, a check for overdue containers every second, and no limit on connections.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The release to imitate.
    pub version: Version,
    /// The tick: sessions expire at multiples of it. At least a millisecond.
    pub tick_time: Duration,
    /// The shortest session timeout that is granted; two ticks if `None`.
    pub min_session_timeout: Option<Duration>,
    /// The longest session timeout that is granted; twenty ticks if `None`.
    pub max_session_timeout: Option<Duration>,
    /// The longest request, in bytes after its length field. By default 1 MiB less one byte.
    pub jute_max_buffer: usize,
    /// The super user: `user:` and the Base64 of the SHA-1 of `user:password`, as for real servers.
    pub super_digest: Option<String>,
    /// A client must authenticate by one of these schemes before it is served. Empty for no such
    /// requirement.
    pub required_auth: Vec<String>,
    /// The users that may authenticate by SASL, with DIGEST-MD5. A server without users does not
    /// support SASL, and answers with a null token.
    pub sasl_users: Users,
    /// Whether client certificates count as ids of the scheme `x509`; see
    /// [`certified`](super::Server::certified).
    pub certificates: bool,
    /// The allowed four-letter words; `None` for all.
    pub four_letter_words: Option<Vec<String>>,
    /// Whether TTL nodes are enabled.
    pub extended_types: bool,
    /// Whether persistent watches are supported. Servers before 3.6 answer them as an unknown
    /// operation, and close the connection.
    pub persistent_watches: bool,
    /// Whether to imitate a server started with
    /// `-Dzookeeper.watchManagerName=org.apache.zookeeper.server.watch.WatchManagerOptimized`. Such
    /// a server refuses persistent watches with a marshalling error.
    pub optimized_watches: bool,
    /// Whether to filter replayed events by ACL, as ZooKeeper 3.9.6 does. Suppose that a watched
    /// node changes while the client is disconnected, and the client may not read it. After the
    /// reconnect, the watch is then used up without an event. Deletions are sent in either case.
    pub withhold_replayed_events: bool,
    /// Whether hard quotas are enforced.
    pub enforce_quota: bool,
    /// How often the server checks for overdue containers and TTL nodes.
    pub container_check_interval: Duration,
    /// The time after which a container that never had a child is deleted. `None` selects the
    /// release's default: five minutes for 3.10, and never for the others.
    pub container_max_never_used: Option<Duration>,
    /// Whether the server starts cut off from its ensemble, and how it then serves clients.
    pub read_only: Option<ReadOnly>,
    /// Whether `reconfig` is enabled. A single server refuses it in either case, with a different
    /// error.
    pub reconfig_enabled: bool,
    /// The most connections of one address; 0 for no limit.
    pub max_connections_per_address: usize,
    /// The port in the answer to `conf`.
    pub client_port: u16,
    /// The upper byte of session ids. Default: 2, so that the server can stand for a whole ensemble.
    /// A real standalone server has 1, and a client that lists several servers refuses it.
    pub server_id: u8,
    /// The Unix time at `Instant::ORIGIN`. `ctime` and `mtime` follow from it.
    pub wall_clock: Duration,
    /// The order of child lists and ephemeral nodes, which real servers leave undefined.
    pub order: Order,
    /// While this many bytes wait to be sent to a connection, its requests are not handled.
    pub output_pause_bytes: usize,
    /// A connection with this many bytes waiting to be sent is dropped. Only watch events and huge
    /// replies can reach the limit.
    pub output_limit_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            version: Version::default(),
            tick_time: Duration::from_millis(500),
            min_session_timeout: None,
            max_session_timeout: Some(Duration::from_secs(60)),
            jute_max_buffer: 0xf_ffff,
            super_digest: None,
            required_auth: Vec::new(),
            sasl_users: Users::default(),
            certificates: false,
            four_letter_words: None,
            extended_types: true,
            persistent_watches: true,
            optimized_watches: false,
            withhold_replayed_events: false,
            enforce_quota: false,
            container_check_interval: Duration::from_secs(1),
            container_max_never_used: None,
            read_only: None,
            reconfig_enabled: false,
            max_connections_per_address: 0,
            client_port: 0,
            server_id: 2,
            wall_clock: Duration::from_secs(1_700_000_000),
            order: Order::default(),
            output_pause_bytes: 1 << 20,
            output_limit_bytes: 64 << 20,
        }
    }
}

impl Options {
    pub(super) fn tick_ms(&self) -> u64 {
        millis(self.tick_time).max(1)
    }

    pub(super) fn min_timeout_ms(&self) -> i32 {
        timeout_ms(self.min_session_timeout, self.tick_ms().saturating_mul(2))
    }

    pub(super) fn max_timeout_ms(&self) -> i32 {
        timeout_ms(self.max_session_timeout, self.tick_ms().saturating_mul(20))
    }

    /// Returns the timeout for a client that asks for `wanted_ms`: raised to the minimum, then
    /// lowered to the maximum.
    pub(super) fn negotiate_timeout(&self, wanted_ms: i32) -> i32 {
        wanted_ms.max(self.min_timeout_ms()).min(self.max_timeout_ms())
    }

    /// Returns how long a container that never had a child stays, or `None` if it stays for good.
    pub(super) fn unused_container_lifetime(&self) -> Option<Duration> {
        self.container_max_never_used.or((self.version == Version::V3_10).then_some(CONTAINER_MAX_NEVER_USED))
    }

    pub(super) fn answers_word(&self, word: &str) -> bool {
        match &self.four_letter_words {
            None => true,
            Some(words) => words.iter().any(|allowed| allowed == word || allowed == "*"),
        }
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn timeout_ms(chosen: Option<Duration>, default_ms: u64) -> i32 {
    // A timeout of zero would mean that the session is refused.
    i32::try_from(chosen.map_or(default_ms, millis)).unwrap_or(i32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_clamped_to_two_and_twenty_ticks() {
        let options =
            Options { tick_time: Duration::from_millis(2000), max_session_timeout: None, ..Options::default() };

        let table = [(i32::MIN, 4000), (-1, 4000), (0, 4000), (3999, 4000), (4001, 4001), (40_001, 40_000)];

        for (wanted, granted) in table {
            assert_eq!(options.negotiate_timeout(wanted), granted, "{wanted}");
        }
    }

    #[test]
    fn no_setting_grants_a_timeout_of_zero() {
        let options = Options { max_session_timeout: Some(Duration::ZERO), ..Options::default() };

        assert_eq!(options.negotiate_timeout(5000), 1);
    }
}
