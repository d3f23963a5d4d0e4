//! The faults that `explore` injects, the points at which it injects them ([`Moment`]), and the
//! names of runs, such as `c1r3-lost`.
//!
//! `explore` runs a test many times, with different faults. In the run `c1r3-lost`, client 1 loses
//! the reply to its request 3.

use std::fmt;

/// A fault that [`explore`](crate::tokio::explore()) injects. Each fault happens once and heals. No
/// session expires before its timeout has passed.
///
/// Faults are injected at requests. Faults that need no request are also injected before each watch
/// event, and at the first heartbeat of a client that has become idle. The only fault at
/// `closeSession` is `Cut`. Requests that the library sends on a timer count as heartbeats: the
/// periodic reads of recipes, and the `sync` of a client that holds a lock or another guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Fault {
    /// The connection is cut before the request reaches the server. The session stays.
    Cut,
    /// The server applies the request, and the connection is cut before the reply. The session
    /// stays.
    Lost,
    /// The connection is cut before the request reaches the server, and new ones are refused until
    /// the session has expired.
    Expired,
    /// The server applies the request, and the client is paused for two session timeouts. It
    /// gets the reply when its session has expired and other clients have moved on. A
    /// [process](crate::tokio::Cluster::process) is paused as a whole, also at events and when
    /// it is idle. Outside a process, tasks that do not wait for the client keep running.
    Paused,
    /// The server refuses the request with `ThrottledOp`, as an overloaded one does.
    Throttled,
    /// The network drops all packets of the client for four session timeouts, while other clients
    /// continue. It begins before a request, or after a write was applied.
    Isolated,
    /// A request, its reply or an event is delayed until just before the client would reconnect.
    /// That is 27 to 60 % of the session timeout, depending on when the client last heard from the
    /// server. Nothing is lost, and the order stays.
    Slow,
    /// The connection is cut before the reply to a write, and the client's next server applies the
    /// write only after the client is back: when it syncs or writes, or after 3 s.
    LateCommit,
    /// A read goes to a lagging server, which lacks the writes of the last 3 s that this client has
    /// not seen yet. If there are several such writes, a second run hides only the newest. The
    /// server catches up when the client syncs or writes, or after 3 s.
    Lagging,
    /// As [`Expired`](Self::Expired), but the session's ephemeral nodes stay for another session
    /// timeout, while the client has its next session. That happens when a leader expires a session
    /// just before it loses its quorum.
    Leftover,
    /// A [process](crate::tokio::Cluster::process) is killed, before a request or after a write was
    /// applied. It starts again a second later, while its former sessions still exist.
    Crashed,
    /// The whole ensemble is down for twice the longest session timeout: all clients lose their
    /// connections and get no new ones, so all sessions expire. It also begins before each client's
    /// first session. [Reliable](crate::tokio::Cluster::reliable) clients are spared.
    ///
    /// Only [`Explorer::with`](crate::tokio::Explorer::with) turns this fault on.
    Outage,
}

impl Fault {
    pub(crate) const ALL: [Self; 12] = [
        Self::Cut,
        Self::Lost,
        Self::Expired,
        Self::Paused,
        Self::Throttled,
        Self::Isolated,
        Self::Slow,
        Self::LateCommit,
        Self::Lagging,
        Self::Leftover,
        Self::Crashed,
        Self::Outage,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Cut => "cut",
            Self::Lost => "lost",
            Self::Expired => "expired",
            Self::Paused => "paused",
            Self::Throttled => "throttled",
            Self::Isolated => "isolated",
            Self::Slow => "slow",
            Self::LateCommit => "late-commit",
            Self::Lagging => "lagging",
            Self::Leftover => "leftover",
            Self::Crashed => "crashed",
            Self::Outage => "outage",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MomentKind {
    Request,
    Event,
    /// The first heartbeat after a request.
    Idle,
    /// The first connect request.
    Start,
}

impl MomentKind {
    pub(super) const ALL: [Self; 4] = [Self::Request, Self::Event, Self::Idle, Self::Start];

    fn letter(self) -> char {
        match self {
            Self::Request => 'r',
            Self::Event => 'e',
            Self::Idle => 'i',
            Self::Start => 's',
        }
    }
}

/// A point at which a fault can be injected, such as request 3 of client 1. Each client counts each
/// kind from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    pub(crate) client: usize,
    pub(crate) kind: MomentKind,
    pub(crate) number: usize,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            MomentKind::Request => "request",
            MomentKind::Event => "watch event",
            MomentKind::Idle => "idle period",
            MomentKind::Start => "session",
        };
        write!(f, "{kind} {} of client {}", self.number, self.client)
    }
}

/// The facts that decide which faults can be injected at a moment.
#[derive(Clone, Copy, Default)]
pub(crate) struct Situation {
    /// Whether the client is exempt from faults (`Cluster::reliable`).
    pub(crate) is_reliable: bool,
    /// Whether the client belongs to a simulated process (`Cluster::process`).
    pub(crate) is_in_process: bool,
    /// Whether the request is `closeSession`.
    pub(crate) is_closing: bool,
    pub(crate) is_write: bool,
    /// Whether the request repeats a recent one, and is not a write.
    pub(crate) is_poll: bool,
    /// For a read, how many recent changes the client has not seen: 0, 1, or 2 for several.
    pub(crate) unseen_changes: usize,
    pub(crate) has_ephemerals: bool,
}

/// A fault at a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Injection {
    pub(crate) moment: Moment,
    pub(crate) fault: Fault,
    /// Selects the fault's second variant, which begins after the request was applied instead of
    /// before. The second variant of [`Fault::Lagging`] hides only the newest change instead of all
    /// unseen ones.
    pub(crate) is_after: bool,
}

/// The end of the name of an injection that [comes after](Injection::is_after) its request.
const AFTER: &str = "-after";

impl Injection {
    /// Returns all faults that can be injected at a moment.
    pub(crate) fn all(moment: Moment, situation: Situation) -> impl Iterator<Item = Self> {
        let variants = move |fault| [false, true].map(|is_after| Self { moment, fault, is_after });
        Fault::ALL.into_iter().flat_map(variants).filter(move |injection| injection.is_applicable(situation))
    }

    /// Returns whether this fault can be injected in this situation.
    pub(super) fn is_applicable(self, situation: Situation) -> bool {
        let is_request = self.moment.kind == MomentKind::Request;
        if situation.is_reliable {
            return false;
        }
        if self.moment.kind == MomentKind::Start {
            return self.fault == Fault::Outage && !self.is_after;
        }
        if situation.is_closing {
            return self.fault == Fault::Cut && !self.is_after;
        }
        if self.is_after {
            return match self.fault {
                Fault::Slow => is_request,
                Fault::Isolated => situation.is_write,
                Fault::Lagging => situation.unseen_changes >= 2,
                Fault::Crashed => situation.is_in_process && situation.is_write,
                // The other faults have no second variant.
                _ => false,
            };
        }
        match self.fault {
            Fault::Cut | Fault::Expired | Fault::Isolated | Fault::Outage => true,
            Fault::Lost | Fault::Throttled => is_request,
            Fault::Paused => is_request || situation.is_in_process,
            Fault::Slow => self.moment.kind != MomentKind::Idle,
            Fault::LateCommit => situation.is_write,
            Fault::Lagging => situation.unseen_changes >= 1,
            Fault::Leftover => situation.has_ephemerals,
            Fault::Crashed => situation.is_in_process,
        }
    }

    /// Returns whether the request still reaches the server, without a delay, despite this fault.
    pub(crate) fn passes_request(self) -> bool {
        use Fault::{Lagging, LateCommit, Lost, Paused, Throttled};
        self.is_after || matches!(self.fault, Lost | Paused | Throttled | LateCommit | Lagging)
    }

    /// Returns a name such as `c1r3-lost`: client 1, request 3, `Fault::Lost`.
    fn name(self) -> String {
        let Moment { client, kind, number } = self.moment;
        format!("c{client}{}{number}-{}{}", kind.letter(), self.fault.name(), if self.is_after { AFTER } else { "" })
    }

    fn parse(name: &str) -> Option<Self> {
        let (moment, rest) = name.trim().strip_prefix('c')?.split_once('-')?;
        let fault = Fault::ALL.into_iter().find(|known| known.name() == rest.strip_suffix(AFTER).unwrap_or(rest))?;
        let kind = MomentKind::ALL.into_iter().find(|kind| moment.contains(kind.letter()))?;
        let (client, number) = moment.split_once(kind.letter())?;
        let moment = Moment { client: client.parse().ok()?, kind, number: number.parse().ok()? };
        Some(Self { moment, fault, is_after: rest.ends_with(AFTER) })
    }

    /// Describes the fault for a report. `moment` is the description of its moment.
    pub(crate) fn describe(self, moment: &str) -> String {
        let when = match self.moment.kind {
            MomentKind::Idle => "in",
            MomentKind::Request if self.passes_request() => "after",
            MomentKind::Request | MomentKind::Event | MomentKind::Start => "before",
        };
        match self.fault {
            Fault::Cut => format!("the connection was cut {when} {moment}"),
            Fault::Lost => format!("the reply to {moment} was lost"),
            Fault::Expired => format!("the session expired {when} {moment}"),
            Fault::Paused => format!("a pause {when} {moment} outlasted the session"),
            Fault::Throttled => format!("{moment} was throttled"),
            Fault::Isolated => format!("the client was isolated {when} {moment}"),
            Fault::Slow if self.is_after => format!("the reply to {moment} was slow"),
            Fault::Slow => format!("{moment} was slow"),
            Fault::LateCommit => format!("the reply to {moment} was lost, and the next server applied it late"),
            Fault::Lagging if self.is_after => format!("{moment} went to a server that was one change behind"),
            Fault::Lagging => format!("{moment} went to a server that was behind"),
            Fault::Leftover => format!("the session expired {when} {moment}, and its nodes outlived it"),
            Fault::Crashed => format!("the process crashed {when} {moment}"),
            Fault::Outage => format!("the ensemble went away {when} {moment}"),
        }
    }
}

/// The faults of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan(pub(crate) Vec<Injection>);

impl Plan {
    /// Returns the name by which a user repeats the run.
    pub(crate) fn name(&self) -> String {
        if self.0.is_empty() {
            return "none".to_owned();
        }
        self.0.iter().map(|injection| injection.name()).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name.trim().trim_end_matches(',').to_ascii_lowercase().as_str() {
            "none" => Some(Self::default()),
            names => names.split(',').map(Injection::parse).collect::<Option<_>>().map(Self),
        }
    }

    /// Returns this plan with one more fault.
    pub(crate) fn and(&self, injection: Injection) -> Self {
        Self(self.0.iter().copied().chain([injection]).collect())
    }
}
