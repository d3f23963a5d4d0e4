//! Decides whether a plan writes the node `/`.
//!
//! That node nearly always exists. If it were a conflict like any other node, each restore would
//! need `--overwrite`, which allows much more. So it is skipped if nothing is lost by that.

use zk_proto::{client::ErrorKind, code::ErrorCode, record::Acl};

use super::{Node, plan::WritePlan};
use crate::{
    failure::{About, Exit, Failure, ReadError},
    tree::acl_entries::{protects_nothing, with_known_hashes},
};

impl WritePlan<'_> {
    /// Returns whether to leave out `root`, the source's node for `/`. Fails on a conflict.
    pub(super) fn skips_root(&self, root: &Node) -> Result<bool, Failure> {
        let options = self.write_options;
        if options.overwrite && !options.keep_root {
            return Ok(false);
        }
        let stored_data = match self.session.read(self.session.client.get_data("/")) {
            Ok((data, _)) => Some(data),
            // The plan creates the missing chroot, because that is its target.
            Err(ReadError(error)) if *error.kind() == ErrorKind::Server(ErrorCode::NoNode) => return Ok(false),
            Err(ReadError(error))
                if matches!(error.kind(), ErrorKind::Server(ErrorCode::NoAuth) | ErrorKind::ReplyTooLarge { .. }) =>
            {
                None
            }
            Err(error) => return Err(error).about("/"),
        };
        if options.keep_root {
            return Ok(true);
        }
        let loses_data = root.data.as_ref().is_some_and(|data| !data.is_empty() && Some(data) != stored_data.as_ref());
        let protecting_acl =
            root.acl.as_deref().filter(|acl| !options.no_acl && !acl.is_empty() && !protects_nothing(acl));
        let difference = match protecting_acl {
            Some(acl) if !self.root_has_acl(acl)? => "another ACL",
            _ if loses_data => "other data",
            _ => return Ok(true),
        };
        let message =
            format!("the source has {difference} for the root (--overwrite replaces it, --keep-root leaves it)");
        Err(Failure::new(Exit::Conflict, message).about("/"))
    }

    fn root_has_acl(&self, wanted: &[Acl]) -> Result<bool, Failure> {
        let stored = match self.session.read(self.session.client.get_acl("/")) {
            Ok((stored, _)) => with_known_hashes(&stored, wanted),
            Err(ReadError(error)) if *error.kind() == ErrorKind::Server(ErrorCode::NoAuth) => return Ok(false),
            Err(error) => return Err(error).about("/"),
        };
        // The order of the entries has no effect.
        Ok(stored.iter().all(|entry| wanted.contains(entry)) && wanted.iter().all(|entry| stored.contains(entry)))
    }
}
