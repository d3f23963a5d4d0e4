//! The faults that `explore` injects, the points at which it injects them ([`FaultPoint`]), and the
//! names of runs, such as `c1r3-lost`.

use std::fmt;

use crate::network::Lost;

/// A fault that [`explore`](crate::tokio::explore()) injects. Each fault happens once and heals.
/// Except in a restore, no session ends before its timeout has passed.
///
/// Faults are injected at these points:
///
/// * At each request. The only fault at `closeSession` is `Cut`.
/// * Before each watch event, and at the first heartbeat of a client that has become idle. Faults
///   that act on a request, such as `Lost`, do not apply here.
///
/// Requests that the library sends on a timer count as heartbeats. These are the periodic reads of
/// recipes, and the `sync` of a client that holds a lock or another guard.
///
/// The names of runs spell a fault in lower case, as in `lost` or `late-commit`.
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
    /// gets the reply when its session has expired and other clients have moved on.
    ///
    /// If the client belongs to a [process](crate::tokio::Cluster::process), the whole process is
    /// paused, and the pause can also begin at a watch event or while the client is idle.
    /// Otherwise, tasks that do not wait for the client keep running.
    Paused,
    /// The server refuses the request with `ThrottledOp`, as an overloaded one does.
    Throttled,
    /// The network drops all packets of the client for four session timeouts, while other clients
    /// continue. It begins before a request, or after a write was applied.
    Isolated,
    /// A request, its reply or an event is delayed until just before the client would reconnect.
    /// That is 35 to 60 % of the session timeout, depending on when the client last heard from the
    /// server. Nothing is lost, and the order stays.
    Slow,
    /// The connection is cut before the reply to a write, and the client reconnects to a server
    /// that has not applied the write yet. That server applies it when the client syncs or writes,
    /// or after 3 s.
    LateCommit,
    /// A read goes to a lagging server. That server hides the writes of the last 3 s, except those
    /// that this client has already seen. If it hides several writes, an additional run hides only
    /// the newest. The server catches up when the client syncs or writes, or after 3 s.
    Lagging,
    /// As [`Expired`](Self::Expired), but the session's ephemeral nodes stay for another session
    /// timeout, while the client has its next session. That happens when a leader expires a session
    /// just before it loses its quorum.
    Leftover,
    /// A [process](crate::tokio::Cluster::process) is killed, before a request or after a write was
    /// applied. It starts again a second later, while its former sessions still exist.
    Crashed,
    /// The whole ensemble is down for twice the longest session timeout: all clients lose their
    /// connections and get no new ones, so all sessions expire. Unlike other faults, an outage is
    /// also injected before each client's first session.
    /// [Reliable](crate::tokio::Cluster::reliable) clients are spared.
    ///
    /// Only [`Explorer::with`](crate::tokio::Explorer::with) turns this fault on.
    Outage,
    /// A write goes to a stalled server, and the connection is cut. The client continues its
    /// session on another server, where even a read after a `sync` does not show the write. After
    /// 10 s, the stalled server applies the write, which cuts the client's connection again.
    ///
    /// A test sees the write only if it is still running then, so sleep before its last check. The
    /// write is lost if its session has ended, or if the client has not tried to reconnect. The
    /// client spends one connect attempt on the stalled server: by default, up to a quarter of the
    /// session timeout. If that exceeds the 10 s, the write arrives before the client continues.
    ///
    /// Only [`Explorer::with`](crate::tokio::Explorer::with) turns this fault on.
    LateWrite,
    /// The ensemble is restored from a backup, which undoes writes that have succeeded. The backup
    /// has all writes of [reliable](crate::tokio::Cluster::reliable) clients, and none after the
    /// last of these, so a write that a reliable one follows at once is never undone. If a restore
    /// undoes several writes, an additional run undoes only the newest, and any that a fault has
    /// delayed beyond it.
    ///
    /// A restore can undo a holder's node, so two holders of a lock can overlap until the first has
    /// reconnected. Assert on fenced effects.
    ///
    /// All connections are cut, including those of reliable clients, and clients can reconnect at
    /// once. Sessions that began after the backup are gone. Those that ended after it, even reliable
    /// ones, are back with their ephemeral nodes, until they expire. Versions and sequence numbers are
    /// used again, but zxids and fencing tokens keep rising, because a new epoch begins.
    ///
    /// Only [`Explorer::with`](crate::tokio::Explorer::with) turns this fault on.
    Restored,
}

impl Fault {
    pub(crate) const ALL: [Self; 14] = [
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
        Self::LateWrite,
        Self::Restored,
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
            Self::LateWrite => "late-write",
            Self::Restored => "restored",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PointKind {
    Request,
    Event,
    /// The first heartbeat after a request.
    Idle,
    FirstConnect,
}

impl PointKind {
    pub(super) const ALL: [Self; 4] = [Self::Request, Self::Event, Self::Idle, Self::FirstConnect];

    fn letter(self) -> char {
        match self {
            Self::Request => 'r',
            Self::Event => 'e',
            Self::Idle => 'i',
            // For "session", as reports call this point.
            Self::FirstConnect => 's',
        }
    }
}

/// A point at which a fault can be injected, such as request 3 of client 1. Points are numbered
/// from 1, separately for each client and kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FaultPoint {
    pub(crate) client: usize,
    pub(crate) kind: PointKind,
    pub(crate) number: usize,
}

impl fmt::Display for FaultPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            PointKind::Request => "request",
            PointKind::Event => "watch event",
            PointKind::Idle => "idle period",
            PointKind::FirstConnect => "session",
        };
        write!(f, "{kind} {} of client {}", self.number, self.client)
    }
}

/// The facts that decide which faults can be injected at a fault point.
#[derive(Clone, Copy, Default)]
pub(crate) struct FaultContext {
    /// Whether the client is exempt from faults (`Cluster::reliable`).
    pub(crate) is_fault_exempt: bool,
    /// Whether the client belongs to a simulated process (`Cluster::process`).
    pub(crate) is_in_process: bool,
    /// Whether the request is `closeSession`.
    pub(crate) is_closing: bool,
    pub(crate) is_write: bool,
    /// Whether the request repeats a recent one, and is not a write. Only `Recording` reads this,
    /// to recognize a client that polls.
    pub(crate) is_repeated_read: bool,
    /// For a read, how many recent changes the client has not seen: 0, 1, or 2 for several.
    pub(crate) unseen_changes: usize,
    pub(crate) has_ephemerals: bool,
    /// How many writes of any client a restore would undo.
    pub(crate) undoable_writes: usize,
}

/// A fault, and where to inject it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Injection {
    pub(crate) point: FaultPoint,
    pub(crate) fault: Fault,
    pub(crate) variant: Variant,
}

/// Some faults are injected in two ways, in separate runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variant {
    /// The default form, which every fault has.
    Basic,
    /// The fault begins after the request was applied, instead of before.
    AfterRequest,
    /// [`Fault::Lagging`] hides only the newest change, and [`Fault::Restored`] undoes only that.
    OneChangeBehind,
}

impl Variant {
    const ALL: [Self; 3] = [Self::Basic, Self::AfterRequest, Self::OneChangeBehind];
}

/// Marks a variant other than `Basic` in a run's name, as in `c1r3-slow-after`. No fault has both
/// `AfterRequest` and `OneChangeBehind`, so one suffix serves for both.
const SECOND_VARIANT_SUFFIX: &str = "-after";

impl Injection {
    /// Returns all faults that can be injected at a fault point.
    pub(crate) fn all(point: FaultPoint, context: FaultContext) -> impl Iterator<Item = Self> {
        let variants = move |fault| Variant::ALL.map(|variant| Self { point, fault, variant });
        Fault::ALL.into_iter().flat_map(variants).filter(move |injection| injection.is_applicable(context))
    }

    pub(super) fn is_applicable(self, context: FaultContext) -> bool {
        if context.is_fault_exempt {
            return false;
        }
        if self.point.kind == PointKind::FirstConnect {
            return self.fault == Fault::Outage && self.variant == Variant::Basic;
        }
        // The close may be the only point after a program's last write.
        if context.is_closing && self.fault != Fault::Restored {
            return self.fault == Fault::Cut && self.variant == Variant::Basic;
        }
        match (self.variant, self.fault) {
            (Variant::Basic, _) => self.is_basic_variant_applicable(context),
            // This variant delays the reply, and only a request has one.
            (Variant::AfterRequest, Fault::Slow) => self.point.kind == PointKind::Request,
            // A read changes no node, so only a write gets a second run with these two faults.
            (Variant::AfterRequest, Fault::Isolated) => context.is_write,
            (Variant::AfterRequest, Fault::Crashed) => context.is_in_process && context.is_write,
            // With a single unseen change, hiding the newest would repeat the `Basic` run.
            (Variant::OneChangeBehind, Fault::Lagging) => context.unseen_changes >= 2,
            (Variant::OneChangeBehind, Fault::Restored) => context.undoable_writes >= 2,
            (Variant::AfterRequest | Variant::OneChangeBehind, _) => false,
        }
    }

    fn is_basic_variant_applicable(self, context: FaultContext) -> bool {
        let is_request = self.point.kind == PointKind::Request;
        match self.fault {
            Fault::Cut | Fault::Expired | Fault::Isolated | Fault::Outage => true,
            Fault::Throttled => is_request,
            Fault::Paused => is_request || context.is_in_process,
            Fault::Slow => self.point.kind != PointKind::Idle,
            Fault::Lost | Fault::LateCommit | Fault::LateWrite => {
                is_request && self.loss().is_some_and(|loss| context.is_write || !loss.needs_write())
            }
            Fault::Lagging => context.unseen_changes >= 1,
            Fault::Leftover => context.has_ephemerals,
            Fault::Crashed => context.is_in_process,
            Fault::Restored => context.undoable_writes >= 1,
        }
    }

    /// Returns whether the request reaches the server late. The other variant of `Slow` delays only
    /// the reply.
    pub(crate) fn delays_request(self) -> bool {
        self.fault == Fault::Slow && self.variant == Variant::Basic
    }

    /// Returns whether the request still reaches the server, without a delay, despite this fault. A
    /// throttled request does, because the server itself refuses it.
    pub(crate) fn forwards_request(self) -> bool {
        self.loss().map_or(!self.delays_request(), Lost::applies_request)
    }

    /// Returns how the fault breaks the connection, or `None` if the connection stays.
    ///
    /// No fault uses a loss that expires the session at once. Sessions expire by their timeout,
    /// while the client cannot reconnect.
    pub(crate) fn loss(self) -> Option<Lost> {
        match self.fault {
            Fault::Paused | Fault::Throttled | Fault::Slow | Fault::Lagging => None,
            Fault::Lost => Some(Lost::Reply),
            Fault::LateCommit => Some(Lost::ReplyThenServerLags),
            Fault::LateWrite => Some(Lost::RequestHeldByStall),
            Fault::Isolated | Fault::Crashed if self.variant == Variant::AfterRequest => Some(Lost::Reply),
            Fault::Cut
            | Fault::Expired
            | Fault::Isolated
            | Fault::Leftover
            | Fault::Crashed
            | Fault::Outage
            | Fault::Restored => Some(Lost::Request),
        }
    }

    /// Returns a name such as `c1r3-lost`: client 1, request 3, `Fault::Lost`.
    fn name(self) -> String {
        let FaultPoint { client, kind, number } = self.point;
        let suffix = if self.variant == Variant::Basic { "" } else { SECOND_VARIANT_SUFFIX };
        format!("c{client}{}{number}-{}{suffix}", kind.letter(), self.fault.name())
    }

    fn parse(name: &str) -> Option<Self> {
        let (point, rest) = name.trim().strip_prefix('c')?.split_once('-')?;
        let fault_name = rest.trim_suffix(SECOND_VARIANT_SUFFIX);
        let fault = Fault::ALL.into_iter().find(|known| known.name() == fault_name)?;
        let variant = if !rest.ends_with(SECOND_VARIANT_SUFFIX) {
            Variant::Basic
        } else if matches!(fault, Fault::Lagging | Fault::Restored) {
            Variant::OneChangeBehind
        } else {
            Variant::AfterRequest
        };
        let kind = PointKind::ALL.into_iter().find(|kind| point.contains(kind.letter()))?;
        let (client, number) = point.split_once(kind.letter())?;
        let point = FaultPoint { client: client.parse().ok()?, kind, number: number.parse().ok()? };
        Some(Self { point, fault, variant })
    }

    /// Describes the fault for a report. `point` is the description of its fault point.
    pub(crate) fn describe(self, point: &str) -> String {
        let when = match self.point.kind {
            PointKind::Idle => "in",
            PointKind::Request if self.forwards_request() => "after",
            PointKind::Request | PointKind::Event | PointKind::FirstConnect => "before",
        };
        match self.fault {
            Fault::Cut => format!("the connection was cut {when} {point}"),
            Fault::Lost => format!("the reply to {point} was lost"),
            Fault::Expired => format!("the session expired {when} {point}"),
            Fault::Paused => format!("a pause {when} {point} outlasted the session"),
            Fault::Throttled => format!("{point} was throttled"),
            Fault::Isolated => format!("the client was isolated {when} {point}"),
            Fault::Slow if self.variant == Variant::AfterRequest => format!("the reply to {point} was slow"),
            Fault::Slow => format!("{point} was slow"),
            Fault::LateCommit => format!("the reply to {point} was lost, and the next server applied it late"),
            Fault::Lagging if self.variant == Variant::OneChangeBehind => {
                format!("{point} went to a server that was one change behind")
            }
            Fault::Lagging => format!("{point} went to a server that was behind"),
            Fault::Leftover => format!("the session expired {when} {point}, and its nodes outlived it"),
            Fault::Crashed => format!("the process crashed {when} {point}"),
            Fault::Outage => format!("the ensemble went away {when} {point}"),
            Fault::LateWrite => format!("{point} went to a stalled server, which applies it late"),
            Fault::Restored if self.variant == Variant::OneChangeBehind => {
                format!("a restore undid the newest write {when} {point}")
            }
            Fault::Restored => format!("the ensemble was restored from a backup {when} {point}"),
        }
    }
}

/// The faults of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FaultPlan {
    pub(crate) injections: Vec<Injection>,
}

impl FaultPlan {
    /// Returns the name by which a user repeats the run.
    pub(crate) fn name(&self) -> String {
        if self.injections.is_empty() {
            return "none".to_owned();
        }
        self.injections.iter().map(|injection| injection.name()).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name.trim().trim_end_matches(',').to_ascii_lowercase().as_str() {
            "none" => Some(Self::default()),
            names => {
                names.split(',').map(Injection::parse).collect::<Option<_>>().map(|injections| Self { injections })
            }
        }
    }

    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.injections.iter().any(|injection| injection.fault == fault)
    }

    pub(crate) fn with_fault(&self, injection: Injection) -> Self {
        Self { injections: self.injections.iter().copied().chain([injection]).collect() }
    }
}
