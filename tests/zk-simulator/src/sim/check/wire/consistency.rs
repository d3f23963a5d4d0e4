//! Checks a reply against the committed history. A read must show the node as it was at the
//! reply's zxid. A write must agree with the transaction of that zxid.

use zk_proto::{
    SessionId, Zxid,
    code::{ErrorCode, OpCode},
    record::{Create2Response, CreateResponse, GetChildren2Response, GetDataResponse, Stat},
    wire::{Decoder, Jute},
};

use crate::sim::oracle::{NodeState, Oracle};

/// The header of a reply, with the request that it answers.
pub(super) struct Reply<'a> {
    pub(super) op: OpCode,
    pub(super) path: &'a str,
    pub(super) session: SessionId,
    pub(super) zxid: Zxid,
    pub(super) err: ErrorCode,
    pub(super) oracle: &'a Oracle,
}

impl Reply<'_> {
    /// Returns a description of the mismatch, if there is one. `body` follows the reply header.
    pub(super) fn check_consistency(&self, body: Decoder) -> Result<(), String> {
        match self.err {
            ErrorCode::Ok => self.check_success(body),
            // A throttled request gets no transaction, unlike other failed writes. The zxid in its
            // reply belongs to an earlier request, so `check_failure` would inspect the wrong
            // write.
            ErrorCode::ThrottledOp => Ok(()),
            _ => self.check_failure(),
        }
    }

    fn check_success(&self, body: Decoder) -> Result<(), String> {
        match self.op {
            OpCode::Exists => self.check_stat(&decode::<Stat>(body)?),
            OpCode::GetData => self.check_data(&decode::<GetDataResponse>(body)?),
            OpCode::GetChildren2 => self.check_children(decode(body)?),
            OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => self.check_created(body),
            OpCode::Delete | OpCode::SetData | OpCode::SetAcl => self.check_committed(self.path),
            _ => Ok(()),
        }
    }

    /// Checks that a failed write had no effect, and that a read got `NoNode` only for a missing
    /// node.
    fn check_failure(&self) -> Result<(), String> {
        let Self { op, path, zxid, err, .. } = *self;
        let is_read = matches!(op, OpCode::GetData | OpCode::Exists | OpCode::GetChildren2 | OpCode::GetAcl);
        if is_read && err == ErrorCode::NoNode && self.committed_node().is_some() {
            return Err(format!("{op} {path} got NoNode, but the node existed at {zxid}"));
        }
        let is_create = matches!(op, OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl);
        let is_write = is_create || matches!(op, OpCode::Delete | OpCode::SetData | OpCode::SetAcl);
        if is_write && self.has_taken_effect() {
            return Err(format!("{op} {path} failed with {err}, but its transaction {zxid} took effect"));
        }
        Ok(())
    }

    fn check_stat(&self, stat: &Stat) -> Result<(), String> {
        let Self { op, path, zxid, .. } = *self;
        let node = self.committed_node();
        if node.is_some_and(|node| node.is_shown_by(stat)) {
            return Ok(());
        }
        Err(format!("{op} {path} shows {stat:?} at {zxid}, but the history has {node:?}"))
    }

    fn check_data(&self, response: &GetDataResponse) -> Result<(), String> {
        let Self { op, path, zxid, .. } = *self;
        self.check_stat(&response.stat)?;
        if self.committed_node().is_some_and(|node| node.data != response.data) {
            return Err(format!("{op} {path} shows data that differs from the history at {zxid}"));
        }
        Ok(())
    }

    fn check_children(&self, response: GetChildren2Response) -> Result<(), String> {
        let Self { op, path, zxid, oracle, .. } = *self;
        self.check_stat(&response.stat)?;
        // On the wire, both the list and each name can be null.
        let names: Vec<_> = response.children.into_iter().flatten().flatten().collect();
        let prefix = if path == "/" { "" } else { path };
        for name in &names {
            let name = name.as_str();
            if oracle.node_at(&format!("{prefix}/{name}"), zxid).is_none() {
                return Err(format!("{op} {path} lists the child {name}, which did not exist at {zxid}"));
            }
        }
        if self.committed_node().is_some_and(|node| usize::try_from(node.children) != Ok(names.len())) {
            return Err(format!("{op} {path} lists the wrong number of children at {zxid}: {}", names.len()));
        }
        Ok(())
    }

    fn check_created(&self, body: Decoder) -> Result<(), String> {
        let Self { op, path, .. } = *self;
        let created = match op {
            OpCode::Create => decode::<CreateResponse>(body)?.path,
            _ => decode::<Create2Response>(body)?.path,
        };
        let created = created.map(|path| path.as_str().to_owned()).unwrap_or_default();
        // A sequential node's path has a number appended.
        if !created.starts_with(path) {
            return Err(format!("{op} {path} returned the unrelated path {created}"));
        }
        self.check_committed(&created)
    }

    /// Checks that the reply's transaction belongs to its session, and has written `path`.
    fn check_committed(&self, path: &str) -> Result<(), String> {
        let Self { session, zxid, oracle, .. } = *self;
        let transaction = oracle.transaction(zxid);
        if transaction.is_some_and(|transaction| transaction.session == session && transaction.paths.contains(path)) {
            return Ok(());
        }
        Err(format!("a write of {path} succeeded at {zxid}, which does not match the committed {transaction:?}"))
    }

    /// Returns whether the reply's transaction belongs to its session, and has changed anything.
    fn has_taken_effect(&self) -> bool {
        let transaction = self.oracle.transaction(self.zxid);
        transaction.is_some_and(|transaction| transaction.session == self.session && transaction.is_effective)
    }

    /// Returns the node as of the reply's zxid, or `None` if it did not exist then.
    fn committed_node(&self) -> Option<&NodeState> {
        self.oracle.node_at(self.path, self.zxid)
    }
}

fn decode<T: Jute>(mut body: Decoder) -> Result<T, String> {
    body.get().map_err(|error| error.to_string())
}
