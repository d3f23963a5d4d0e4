//! Distinguishes a missing node from a missing chroot.
//!
//! Below a mistyped chroot, every node is missing. A view would look empty, and a barrier open. So
//! until the client has found the chroot of the connect string, it sends an `exists` for it ahead of
//! its requests. Replies come in order, so the result is known when a request gets `NoNode`.
//! Pipelined requests share one check.

use super::{
    ClientState,
    deferred_wakes::DeferredWakes,
    requests::{RequestOptions, Submission},
    shared::RefKind,
};
use crate::{
    Chroot,
    code::{ErrorCode, OpCode},
    path::CONFIG_NODE,
    request::{Exists, Request, Sync},
    session::{Reply, RequestError, SubmitErrorKind, SubmitOptions},
};

#[derive(Debug)]
pub(crate) enum ChrootCheck {
    /// The connect string has no chroot, or the client has found it.
    Done,
    Unfound {
        /// Whether a new request can rely on a check that is not answered yet.
        is_queued: bool,
        /// Why the latest check could not tell. `None` if it has shown that the chroot is missing.
        failure: Option<RequestError>,
    },
}

/// What a request has to do with the [`ChrootCheck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChrootRole {
    Unrelated,
    /// It is the check.
    Check,
    /// It is behind a check, whose result says what `NoNode` means.
    Checked,
    /// It was answered while the chroot was missing.
    BelowMissing,
}

impl ChrootCheck {
    pub(super) fn new(root: &Chroot) -> Self {
        if root.is_none() { Self::Done } else { Self::Unfound { is_queued: false, failure: None } }
    }

    #[inline(always)]
    pub(crate) fn is_done(&self) -> bool {
        matches!(self, Self::Done)
    }

    /// Handles the result of a request that is not `Unrelated`. Returns its new role.
    #[cold]
    pub(super) fn handle_result(&mut self, role: ChrootRole, result: &mut Result<Reply, RequestError>) -> ChrootRole {
        let Self::Unfound { failure, .. } = *self else { return ChrootRole::Unrelated };
        if role == ChrootRole::Check {
            *self = match result {
                // Only a node that exists has an ACL.
                Ok(_) | Err(RequestError::Server(ErrorCode::NoAuth)) => Self::Done,
                Err(RequestError::Server(ErrorCode::NoNode)) => Self::Unfound { is_queued: false, failure: None },
                Err(error) => Self::Unfound { is_queued: false, failure: Some(*error) },
            };
            return ChrootRole::Unrelated;
        }
        let Some(failure) = failure else { return ChrootRole::BelowMissing };
        // The check was throttled, for example. The client cannot tell what is missing.
        if matches!(result, Err(RequestError::Server(ErrorCode::NoNode))) {
            *result = Err(failure);
        }
        ChrootRole::Unrelated
    }
}

impl ClientState {
    /// Queues a check ahead of a request below `root`, unless it needs none or can share one.
    /// Returns the role of that request. A program may ask whether `/` exists.
    #[cold]
    pub(crate) fn check_chroot_before(
        &mut self,
        request: &impl Request,
        root: &Chroot,
        is_from_program: bool,
        submitter: RefKind,
        wakes: &mut DeferredWakes,
    ) -> Result<ChrootRole, SubmitErrorKind> {
        let is_own_root = *root == self.session.config().root;
        let mut is_exempt = root.is_none() || request.op() == OpCode::Sync || request.counts_as_sync();
        request.named_nodes(&mut |_, path| {
            let may_name_chroot = match request.op() {
                OpCode::Exists => is_from_program,
                OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => true,
                _ => false,
            };
            is_exempt |= path == CONFIG_NODE || (path == "/" && is_own_root && may_name_chroot);
        });
        let ChrootCheck::Unfound { is_queued, .. } = &mut self.chroot_check else { return Ok(ChrootRole::Unrelated) };
        if is_exempt {
            // A write may create the chroot, after the queued check has missed it.
            *is_queued &= !request.op().is_write();
            return Ok(ChrootRole::Unrelated);
        }
        if !*is_queued {
            self.submit_chroot_check(submitter, wakes)?;
        }
        Ok(ChrootRole::Checked)
    }

    fn submit_chroot_check(&mut self, submitter: RefKind, wakes: &mut DeferredWakes) -> Result<(), SubmitErrorKind> {
        let root = self.session.config().root.clone();
        let public = SubmitOptions { root: Some(root), resend: true, overfill: true, ..SubmitOptions::default() };
        let options = RequestOptions { public, ..RequestOptions::default() };
        // Another client may have just created the chroot, through a server that is ahead of this one.
        let sync = self.submit(submitter, &Sync::new("/"), Submission::Plain, options.clone(), wakes)?;
        self.detach_request(sync, wakes);
        let check = self.submit(submitter, &Exists::new("/"), Submission::Plain, options, wakes)?;
        self.requests.set_chroot_role(check, ChrootRole::Check);
        self.detach_request(check, wakes);
        if let ChrootCheck::Unfound { is_queued, .. } = &mut self.chroot_check {
            *is_queued = true;
        }
        Ok(())
    }
}
