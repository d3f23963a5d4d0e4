//! Copies quotas for `zk mirror`.
//!
//! In a [`QuotaDifference`], `first` is the source's quota, and `second` is the target's, if any.

use zk_proto::record::Acl;

use super::MirroredTrees;
use crate::{
    failure::{Exit, Failure},
    tree::{
        acl_entries::{MASKED_ACL_MESSAGE, may_be_masked_for, open_if_empty},
        compare::QuotaDifference,
        quotas::QuotaNodes,
        rebase::join_path,
        writer::WritePlan,
    },
};

impl MirroredTrees<'_> {
    /// Checks that `copy_quota` would succeed.
    pub(super) fn check_quota(&self, quota: &QuotaDifference) -> Result<(), Failure> {
        let exists_in_target = quota.second.is_some();
        if !exists_in_target && self.args.follow {
            // With `--follow`, the mirror only updates existing quotas, so it will not call
            // `copy_quota` for this one.
            return Ok(());
        }
        self.with_target_quota_nodes(quota, |nodes| {
            nodes.check_writable(exists_in_target)?;
            if !exists_in_target {
                // `copy_quota` will copy the source quota's ACL, so check that it can be read.
                if self.source_quota_acl(&quota.first.server_path)?.is_none() {
                    nodes.refuse_open_limits(self.options)?;
                }
            }
            Ok(())
        })
    }

    /// Gives the target's quota the source's limits, or creates it if it is missing.
    pub(super) fn copy_quota(&self, quota: &QuotaDifference) -> Result<(), Failure> {
        self.with_target_quota_nodes(quota, |nodes| match &quota.second {
            Some(old) => nodes.update(quota.first.limits, old.version),
            None => nodes.create(quota.first.limits, self.source_quota_acl(&quota.first.server_path)?.as_deref()),
        })
    }

    /// Calls `work` with the target's nodes for this quota, which are below `/zookeeper/quota`.
    fn with_target_quota_nodes(
        &self,
        quota: &QuotaDifference,
        work: impl FnOnce(QuotaNodes<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let session = self.target.session;
        let path = join_path(self.target.path, &quota.path);
        QuotaNodes::new(session, &session.client.root().to_server(&path)).and_then(work).map_err(|failure| {
            let note = format!("the quota of {} was not copied (--no-quotas leaves it out)", quota.first.server_path);
            session.add_context(failure.about(&path).with_note(note))
        })
    }

    /// Returns the ACL that protects a quota of the source, if ACLs are copied. Fails if the
    /// server has masked its password hashes, as it does for readers without `ADMIN`.
    fn source_quota_acl(&self, server_path: &str) -> Result<Option<Vec<Acl>>, Failure> {
        let session = self.source.session;
        if self.args.no_acl {
            return Ok(None);
        }
        match QuotaNodes::new(session, server_path).and_then(|nodes| nodes.acl()) {
            Ok(acl) if may_be_masked_for(session, &acl) => {
                Err(session.add_context(Failure::new(Exit::NoAuth, MASKED_ACL_MESSAGE)))
            }
            Ok(acl) => Ok(Some(open_if_empty(acl))),
            Err(failure) => Err(session.add_context(failure)),
        }
    }
}

/// Makes `plan` check its writes against the source's limits, because the mirror updates the
/// target's quotas before it writes nodes.
pub(super) fn assume_source_limits(plan: &mut WritePlan<'_>, differences: &[QuotaDifference]) {
    for quota in &mut plan.quotas {
        for QuotaDifference { first: source, second: target, .. } in differences {
            if target.as_ref().is_some_and(|target| target.server_path == quota.server_path) {
                quota.limits = source.limits;
                break;
            }
        }
    }
}
