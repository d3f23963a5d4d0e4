//! Watch kinds, and the requests `addWatch`, `checkWatches` and `removeWatches`.

use super::{InvalidRequest, Request, Watched};
use crate::{
    code::{AddWatchMode, OpCode, WatcherType},
    path,
    wire::{DecodeError, Decoder, Encoder},
};

/// The five kinds of watches that a server knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WatchKind {
    /// One-shot, on an existing node. Fires when its data is set, or it is deleted.
    Data,
    /// One-shot, on a missing node. Fires when it is created.
    Exist,
    /// One-shot. Fires when the child list changes, or the node is deleted.
    Child,
    /// Fires whenever the node is created or deleted, or its data or child list changes.
    Persistent,
    /// Fires whenever the node or a descendant is created or deleted, or its data changes.
    PersistentRecursive,
}

impl WatchKind {
    /// Every kind, in the order in which setWatches2 lists them.
    pub const ALL: [Self; 5] = [Self::Data, Self::Exist, Self::Child, Self::Persistent, Self::PersistentRecursive];

    /// Returns whether the watch stays when it has fired.
    pub const fn is_persistent(self) -> bool {
        matches!(self, Self::Persistent | Self::PersistentRecursive)
    }
}

/// Sets a persistent watch. Since 3.6.0. Needs no permission, and the node need not exist.
#[derive(Clone, Copy, Debug)]
pub struct AddWatch<'a> {
    /// The path.
    pub path: &'a str,
    /// What to watch.
    pub mode: AddWatchMode,
}

impl Request for AddWatch<'_> {
    type Reply = ();

    fn op(&self) -> OpCode {
        OpCode::AddWatch
    }

    fn named_nodes(&self, visit: &mut dyn FnMut(OpCode, &str)) {
        visit(self.op(), self.path);
    }

    fn validate(&self) -> Result<(), InvalidRequest> {
        match self.mode {
            AddWatchMode::Unknown(mode) => Err(InvalidRequest::Mode(mode)),
            _ => Ok(path::validate(self.path)?),
        }
    }

    fn encode(&self, out: &mut Encoder<'_>) {
        out.path(self.path);
        out.put(&self.mode);
    }

    fn decode(_: &mut Decoder) -> Result<(), DecodeError> {
        Ok(())
    }
}

impl Watched for AddWatch<'_> {
    fn kind(&self) -> WatchKind {
        match self.mode {
            AddWatchMode::PersistentRecursive => WatchKind::PersistentRecursive,
            // `validate` rejects `Unknown`, so its kind does not matter.
            AddWatchMode::Persistent | AddWatchMode::Unknown(_) => WatchKind::Persistent,
        }
    }

    fn path(&self) -> &str {
        self.path
    }
}

/// Requests about the watches that the server has for this connection.
macro_rules! watch_requests {
    ($($(#[$meta:meta])* $name:ident)*) => {$(
        $(#[$meta])*
        #[derive(Clone, Copy, Debug)]
        pub struct $name<'a> {
            /// The path.
            pub path: &'a str,
            /// Which watches.
            pub watcher_type: WatcherType,
        }

        impl Request for $name<'_> {
            type Reply = ();

            fn op(&self) -> OpCode {
                OpCode::$name
            }

            fn named_nodes(&self, visit: &mut dyn FnMut(OpCode, &str)) {
                visit(self.op(), self.path);
            }

            fn validate(&self) -> Result<(), InvalidRequest> {
                match self.watcher_type {
                    WatcherType::Unknown(code) => Err(InvalidRequest::Mode(code)),
                    _ => Ok(path::validate(self.path)?),
                }
            }

            fn encode(&self, out: &mut Encoder<'_>) {
                out.path(self.path);
                out.put(&self.watcher_type);
            }

            fn decode(_: &mut Decoder) -> Result<(), DecodeError> {
                Ok(())
            }
        }
    )*};
}

watch_requests! {
    /// Asks whether the server has such a watch; the error is `NoWatcher` where it has none. Since
    /// 3.5.0.
    CheckWatches

    /// Removes watches from the server only: the client's `Session` still tracks them. Since 3.5.0.
    /// To cancel a watch on both sides, drop or [`unwatch`](crate::session::Session::unwatch) it.
    RemoveWatches
}
