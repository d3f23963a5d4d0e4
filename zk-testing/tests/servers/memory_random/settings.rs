//! The server settings under which the in-memory server is compared with a real one, and how to
//! apply them to each.

use std::time::Duration;

use zk_testing::{
    Server, ensemble,
    server::{Options, Version},
};

use crate::memory_random::server_pair::ServerPair;

/// Longer than any run, so that nothing expires and no container is deleted.
const FOREVER: Duration = Duration::from_hours(24);

/// The tick of [`Settings::EdgeCases`]. A session timeout is at least two ticks, so no session
/// expires within 40 s.
const LONG_TICK: Duration = Duration::from_secs(20);

/// The longest session timeout.
const MAX_SESSION_TIMEOUT: Duration = Duration::from_secs(60_000);

/// A session timeout in milliseconds that no run reaches, however busy the machine is.
pub(crate) const LONG_TIMEOUT_MS: i32 = 30_000_000;

/// The super user's password is `test`.
const SUPER_DIGEST: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Settings {
    Default,
    /// Hard quotas are enforced.
    Quotas,
    /// Requests are limited to 2,000 bytes, TTL nodes are disabled, and `reconfig` is enabled.
    SmallRequests,
    /// Only clients that have authenticated are served.
    RequiredAuth,
    /// Few four-letter words are allowed, and even the shortest session outlasts its test.
    EdgeCases,
    /// Containers and TTL nodes are checked every second.
    Timers,
}

impl Settings {
    /// Returns the settings of the random comparison, one for each pair of servers. `EdgeCases` and
    /// `Timers` have tests of their own. `Default` runs twice, with different seeds.
    pub(crate) fn for_random_runs() -> Vec<Self> {
        vec![Self::Default, Self::Quotas, Self::SmallRequests, Self::RequiredAuth, Self::Default]
    }

    /// Starts a new pair of servers.
    pub(crate) fn start(self, reply_timeout: Duration) -> (ensemble::Server, ServerPair) {
        let real = self.configure(ensemble::Builder::new()).start().expect("a real server starts");
        let options = self.options(&real);
        // Both servers are new, so the offset between their zxids is 0.
        let servers = ServerPair::new(Server::new(options, 0), real.address(), 0, reply_timeout);
        (real, servers)
    }

    /// Applies these settings to a real server. `property` writes to its `zoo.cfg`, and
    /// `system_property` passes an option to its JVM.
    pub(crate) fn configure(self, builder: ensemble::Builder) -> ensemble::Builder {
        let builder = builder
            .super_digest(SUPER_DIGEST)
            .max_session_timeout(MAX_SESSION_TIMEOUT)
            .system_property("znode.container.checkIntervalMs", FOREVER.as_millis().to_string());
        match self {
            Self::Default => builder,
            Self::Quotas => builder.property("enforceQuota", "true").system_property("zookeeper.enforceQuota", "true"),
            Self::SmallRequests => builder
                .property("extendedTypesEnabled", "false")
                .property("reconfigEnabled", "true")
                .property("jute.maxbuffer", "2000")
                .system_property("jute.maxbuffer", "2000"),
            Self::RequiredAuth => {
                builder.property("enforce.auth.enabled", "true").property("enforce.auth.schemes", "digest")
            }
            Self::EdgeCases => builder.tick_time(LONG_TICK).four_letter_words("ruok"),
            Self::Timers => builder.system_property("znode.container.checkIntervalMs", "1000"),
        }
    }

    /// Returns the same settings for an in-memory server that imitates the release of `real`.
    pub(crate) fn options(self, real: &ensemble::Server) -> Options {
        let (minor, patch) = minor_and_patch(real);
        let mut options = Options::default();
        options.version = match minor {
            0..=4 => Version::V3_4,
            5 => Version::V3_5,
            6..=8 => Version::V3_8,
            9 => Version::V3_9,
            10.. => Version::V3_10,
        };
        // Since 3.9.6, a client that reconnects is not told of changes to nodes that it may not
        // read.
        options.withhold_replayed_events = (minor, patch) >= (9, 6);
        options.super_digest = Some(SUPER_DIGEST.into());
        options.max_session_timeout = Some(MAX_SESSION_TIMEOUT);
        options.container_check_interval = FOREVER;
        match self {
            Self::Default => {}
            Self::Quotas => options.enforce_quota = true,
            Self::SmallRequests => {
                options.extended_types = false;
                options.reconfig_enabled = true;
                options.jute_max_buffer = 2000;
            }
            Self::RequiredAuth => options.required_auth = vec!["digest".into()],
            Self::EdgeCases => {
                options.tick_time = LONG_TICK;
                // The real server's builder always adds `srvr`, because the harness needs it.
                options.four_letter_words = Some(vec!["srvr".into(), "ruok".into()]);
            }
            Self::Timers => options.container_check_interval = Duration::from_secs(1),
        }
        options
    }
}

/// Returns `(minor, patch)` of a real server, such as `(8, 4)` for 3.8.4. Assumes 3.9.0 if the
/// version cannot be parsed.
fn minor_and_patch(real: &ensemble::Server) -> (u8, u8) {
    let status = real.four_letter("srvr").expect("a real server reports its version");
    let version = status.strip_prefix("Zookeeper version: 3.").unwrap_or_default();
    let mut numbers = version.split(['.', '-', ',']).map_while(|number| number.parse().ok());
    (numbers.next().unwrap_or(9), numbers.next().unwrap_or(0))
}
