//! The context of an error: its operation and its path.

use core::fmt;

use super::ErrorKind;
use crate::{Chroot, code::OpCode, request::Request};

#[derive(Clone)]
pub(super) struct Place {
    pub(super) operation: Operation,
    /// `None` if the operation has no path, such as a whole `multi`.
    pub(super) path: Option<Box<str>>,
    pub(super) root: Chroot,
}

impl Place {
    pub(super) fn of_call(operation: &'static str, path: &str, root: Chroot) -> Self {
        Self { operation: Operation::Call(operation), path: Some(path.into()), root }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Operation {
    Request(OpCode),
    Call(&'static str),
}

impl Operation {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Request(op) => op.call_name(),
            Self::Call(name) => name,
        }
    }
}

impl OpCode {
    /// Returns the name for an error. Where one call has several operations, they share a name.
    pub(crate) fn call_name(self) -> &'static str {
        match self {
            Self::Create2 | Self::CreateContainer | Self::CreateTtl => "create",
            Self::GetChildren2 => "getChildren",
            op => op.name().unwrap_or("unknown operation"),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A copy of a request's operation and paths.
#[derive(Debug)]
pub(crate) enum RequestPaths {
    Single(OpCode, Option<Box<str>>),
    /// The paths of a `multi`, one after another, and each operation with the end of its path.
    Multi {
        paths: String,
        ops: Vec<(OpCode, usize)>,
    },
}

impl RequestPaths {
    pub(crate) fn of(request: &impl Request) -> Self {
        Self::collect(request.op(), &|visit| request.named_nodes(visit))
    }

    /// Not generic, so that programs do not compile it for each request.
    #[expect(clippy::type_complexity, reason = "it is `Request::named_nodes`, as a closure")]
    fn collect(op: OpCode, named_nodes: &dyn Fn(&mut dyn FnMut(OpCode, &str))) -> Self {
        if op != OpCode::Multi {
            let mut first = None;
            named_nodes(&mut |_, path| _ = first.get_or_insert_with(|| path.into()));
            return Self::Single(op, first);
        }
        let (mut paths, mut ops) = (String::new(), Vec::new());
        named_nodes(&mut |op, path| {
            paths.push_str(path);
            ops.push((op, paths.len()));
        });
        Self::Multi { paths, ops }
    }

    pub(super) fn into_place(self, kind: &ErrorKind, root: &Chroot) -> Place {
        let (op, path) = match (self, kind) {
            (Self::Single(op, path), _) => (op, path),
            (Self::Multi { paths, ops }, ErrorKind::Multi(failure)) if failure.index < ops.len() => {
                let start = failure.index.checked_sub(1).map_or(0, |previous| ops[previous].1);
                let (op, end) = ops[failure.index];
                (op, Some(paths[start..end].into()))
            }
            // The `multi` has failed as a whole.
            (Self::Multi { .. }, _) => (OpCode::Multi, None),
        };
        Place { operation: Operation::Request(op), path, root: root.clone() }
    }
}
