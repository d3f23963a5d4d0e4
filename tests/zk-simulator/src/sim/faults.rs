//! The kinds of faults that the simulator injects.

use zk_proto::code::ErrorCode;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A connection is closed; bytes in transit are cut off at a random point.
    Cut,
    /// A connection is reset; bytes in transit are lost, and bytes that had arrived may be too.
    Reset,
    /// A connection is cut right after a request was delivered, so that its reply is lost.
    CutBehindRequest,
    /// Bytes to the server are held back for some time.
    ///
    /// In workloads that test recipes, the server itself may stall instead. It holds back a write
    /// and the session's next handshake, while the client moves on to another server. When the
    /// handshake finally reaches the leader, the session moves back to the first server. The leader
    /// can then commit the old write, after the session's later requests.
    StallUp,
    /// Bytes to the client are held back for some time.
    StallDown,
    /// Bytes to the server are lost from some moment on, while those to the client arrive.
    DeafServer,
    /// Bytes to the client are lost from some moment on, while those to the server arrive.
    DeafClient,
    /// Bytes to a client arrive late for some time. Then the client is cut off from all servers for
    /// longer than its session lives.
    Fade,
    /// A client is cut off from all servers for some time.
    Offline,
    /// Dials are refused.
    RefusedDial,
    /// Dials are not answered.
    BlackHole,
    /// Name resolution fails.
    NoName,
    /// Names resolve to no address.
    NoAddress,
    /// Name resolution is slow.
    SlowName,
    /// Of the addresses of a name, the first does not answer.
    DeadAddress,
    /// Latency is high.
    SlowNetwork,
    /// Bytes arrive in tiny pieces.
    TinyPieces,
    /// The ensemble gets another leader.
    NewLeader,
    /// A server crashes, and starts again later.
    Crash,
    /// A majority of the servers crashes, and starts again later.
    Outage,
    /// A server is cut off from the other servers, and rejoins later.
    ///
    /// In workloads of guards, that can be a leader whose followers notice first. They elect another
    /// leader, while it keeps answering its clients' heartbeats, `sync`s and handshakes.
    Isolation,
    /// A server learns of commits late. In half of the runs, that can also be the leader, whose
    /// `sync` waits only for the writes of the same session.
    Lag,
    /// One reply is lost while later ones arrive, until the connection breaks somewhat later.
    Swallow,
    /// The ensemble expires a session early.
    Expiry,
    /// A process is paused for longer than the interval of heartbeats.
    ShortPause,
    /// A process is paused for longer than its session lives.
    LongPause,
    /// A process is killed: its connections are closed, but not its session.
    Kill,
    /// A process and its computer vanish at once: not even connections are closed.
    PowerLoss,
    /// The clock of a process runs faster or slower than simulated time.
    Skew,
}

impl Fault {
    /// All kinds.
    pub const ALL: [Self; 29] = [
        Self::Cut,
        Self::Reset,
        Self::CutBehindRequest,
        Self::StallUp,
        Self::StallDown,
        Self::DeafServer,
        Self::DeafClient,
        Self::Fade,
        Self::Offline,
        Self::RefusedDial,
        Self::BlackHole,
        Self::NoName,
        Self::NoAddress,
        Self::SlowName,
        Self::DeadAddress,
        Self::SlowNetwork,
        Self::TinyPieces,
        Self::NewLeader,
        Self::Crash,
        Self::Outage,
        Self::Isolation,
        Self::Lag,
        Self::Swallow,
        Self::Expiry,
        Self::ShortPause,
        Self::LongPause,
        Self::Kill,
        Self::PowerLoss,
        Self::Skew,
    ];

    /// Returns its name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cut => "cut",
            Self::Reset => "reset",
            Self::CutBehindRequest => "cut-behind-request",
            Self::StallUp => "stall-up",
            Self::StallDown => "stall-down",
            Self::DeafServer => "deaf-server",
            Self::DeafClient => "deaf-client",
            Self::Fade => "fade",
            Self::Offline => "offline",
            Self::RefusedDial => "refused-dial",
            Self::BlackHole => "black-hole",
            Self::NoName => "no-name",
            Self::NoAddress => "no-address",
            Self::SlowName => "slow-name",
            Self::DeadAddress => "dead-address",
            Self::SlowNetwork => "slow-network",
            Self::TinyPieces => "tiny-pieces",
            Self::NewLeader => "new-leader",
            Self::Crash => "crash",
            Self::Outage => "outage",
            Self::Isolation => "isolation",
            Self::Lag => "lag",
            Self::Swallow => "swallow",
            Self::Expiry => "expiry",
            Self::ShortPause => "short-pause",
            Self::LongPause => "long-pause",
            Self::Kill => "kill",
            Self::PowerLoss => "power-loss",
            Self::Skew => "skew",
        }
    }

    /// Returns the kind of that name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| fault.name() == name)
    }

    const fn bit(self) -> u64 {
        1 << self as u32
    }
}

/// A kind of fault in which servers refuse requests. Half of all runs have some of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Refusal {
    /// Servers answer some or all requests with `ThrottledOp` for some time.
    Throttling,
    /// A tree is at a hard quota of nodes or bytes for some time.
    Quota,
    /// An operator temporarily revokes all clients' permissions on a node or a tree. Servers
    /// withhold the events of nodes that clients may not read.
    AclChange,
}

impl Refusal {
    /// All kinds.
    pub const ALL: &[Self] = &[Self::Throttling, Self::Quota, Self::AclChange];

    /// Returns its name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Throttling => "throttling",
            Self::Quota => "quota",
            Self::AclChange => "acl-change",
        }
    }

    /// Returns the kind of that name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|refusal| refusal.name() == name)
    }

    /// Returns the code with which servers refuse.
    pub(crate) const fn code(self) -> ErrorCode {
        match self {
            Self::Throttling => ErrorCode::ThrottledOp,
            Self::Quota => ErrorCode::QuotaExceeded,
            Self::AclChange => ErrorCode::NoAuth,
        }
    }

    /// Returns its bit in `Faults`, where refusals come after the bits of all `Fault`s.
    const fn bit(self) -> u64 {
        1 << (Fault::ALL.len() + self as usize)
    }
}

/// A set of faults and refusals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Faults(u64);

impl Faults {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// All kinds.
    pub const ALL: Self = Self((1 << (Fault::ALL.len() + Refusal::ALL.len())) - 1);

    /// Returns whether a kind of fault is in the set.
    pub const fn contains(self, fault: Fault) -> bool {
        self.0 & fault.bit() != 0
    }

    /// Returns the set with this kind added.
    #[must_use]
    pub const fn with(self, fault: Fault) -> Self {
        Self(self.0 | fault.bit())
    }

    /// Returns the set with this kind removed.
    #[must_use]
    pub const fn without(self, fault: Fault) -> Self {
        Self(self.0 & !fault.bit())
    }

    /// Returns the kinds in the set.
    pub fn iter(self) -> impl Iterator<Item = Fault> {
        Fault::ALL.into_iter().filter(move |fault| self.contains(*fault))
    }

    /// Returns the set with this kind of refusal added.
    #[must_use]
    pub const fn with_refusal(self, refusal: Refusal) -> Self {
        Self(self.0 | refusal.bit())
    }

    /// Returns the set with this kind of refusal removed.
    #[must_use]
    pub const fn without_refusal(self, refusal: Refusal) -> Self {
        Self(self.0 & !refusal.bit())
    }

    /// Returns the kinds of refusals in the set.
    pub fn refusals(self) -> impl Iterator<Item = Refusal> {
        Refusal::ALL.iter().copied().filter(move |refusal| self.0 & refusal.bit() != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_has_a_unique_name_and_bit() {
        for (index, fault) in Fault::ALL.into_iter().enumerate() {
            assert_eq!(fault as usize, index, "{fault:?}");
            assert_eq!(Fault::named(fault.name()), Some(fault));
            assert!(Faults::NONE.with(fault).iter().eq([fault]));
            assert!(!Faults::ALL.without(fault).contains(fault));
        }
        assert_eq!(Faults::ALL.iter().count(), Fault::ALL.len());
    }
}
