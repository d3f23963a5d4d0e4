//! Compares two trees: `diff`.

use clap::Args;
use serde_json::Value;

use crate::{
    failure::{Exit, Failure, result_after_printing},
    input::node_path::NodePath,
    note::warn_once,
    options::Options,
    output::{Output, change},
    session::with_two_sessions,
    text::and_others,
    tree::{
        compare::{Compared, QuotaDifference, TreeRoot, compare, compare_quotas},
        counters::{LagFinder, LaggingCounter},
        progress::Progress,
        quotas::Quota,
        walk::Content,
    },
};

/// Print the differences between two trees
///
/// Each line has a sign, and the path of a node relative to its tree. "+" means that the node
/// exists only in the second tree, "-" that it exists only in the first, and "~" that its data or
/// ACL differs. The exit code is 4 if there are differences. Ephemeral nodes and /zookeeper are
/// left out.
///
/// A node's counter is the number that its next sequential child gets. "~" also marks a counter
/// that is lower in the second tree, if it could repeat the number of an existing child. With
/// --other, "~" marks every lower counter, and every quota that the second tree lacks.
///
/// ClickHouse Keeper shows only an estimate of a counter once children were deleted. The command
/// warns where that matters, which does not affect the exit code. "zk mirror --dry-run" measures
/// the counters of the second tree.
#[derive(Args, Debug)]
pub(crate) struct Diff {
    /// The root of the first tree
    first: NodePath,

    /// The root of the second tree
    second: NodePath,

    /// The servers of the second tree, if it is in another ensemble
    #[arg(long, value_name = "SERVERS")]
    other: Option<String>,

    /// Do not compare ACLs
    #[arg(long)]
    no_acl: bool,

    /// Do not compare the counters of sequential nodes
    #[arg(long)]
    no_counters: bool,

    /// Do not compare quotas
    #[arg(long)]
    no_quotas: bool,
}

impl Diff {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        with_two_sessions(options, self.other.as_deref(), ["first tree", "second tree"], |output, first, second| {
            let first = TreeRoot { session: first, path: &self.first };
            let second = TreeRoot { session: second, path: &self.second };
            let mut differs = false;
            let printed = self.print(output, first, second, &mut differs);
            // A difference gives exit code 4 without a message, even if the output pipe is closed.
            result_after_printing(printed, differs.then_some(Failure::Silent(Exit::Conflict as u8)))
        })
    }

    /// Prints the differences in nodes, sequence counters and quotas. Sets `differs` if there is
    /// one, so that the caller knows even when printing fails.
    fn print(
        &self,
        output: &mut Output,
        first: TreeRoot<'_>,
        second: TreeRoot<'_>,
        differs: &mut bool,
    ) -> Result<(), Failure> {
        let mut progress = Progress::of_printing_walk("comparing", first.session, first.path);
        let mut counter_lags = LagFinder::new(first.session, second.session)?;
        let with_acls = !self.no_acl;
        compare(first, Some(second), with_acls, |compared| {
            progress.step();
            counter_lags.visit_compared(&compared);
            let Some((path, first, second)) = difference(&compared) else { return Ok(()) };
            *differs = true;
            change::print(output, path, first, second)
        })?;
        // The progress display covers only the walk.
        drop(progress);
        let is_other_ensemble = self.other.is_some();
        // A counter includes deleted children, so it can differ between trees with equal nodes.
        // Within one ensemble, report only the differences that can make a create fail.
        let matters = |lag: &LaggingCounter| !self.no_counters && (is_other_ensemble || lag.collides());
        let uncertain_lags: Vec<_> = counter_lags.uncertain_lags().into_iter().filter(matters).collect();
        for lag in counter_lags.finish().into_iter().filter(matters) {
            *differs = true;
            change::print_property(output, &lag.path, "counter", lag.in_source.into(), lag.in_copy.into())?;
        }
        if is_other_ensemble && !self.no_quotas {
            for QuotaDifference { path, first, second } in compare_quotas(first, second)? {
                *differs = true;
                change::print_property(output, &path, "quota", limits(Some(&first)), limits(second.as_ref()))?;
            }
        }
        output.flush()?;
        if let [LaggingCounter { path, .. }, others @ ..] = &uncertain_lags[..] {
            warn_once(format_args!(
                "{path}: the counters cannot be compared: ClickHouse Keeper shows only an estimate, which may be too \
                 high (\"zk mirror --dry-run\" measures that of the second tree){}",
                and_others(others.len())
            ));
        }
        Ok(())
    }
}

/// Returns the path of a node that differs, with its state in each tree.
pub(crate) fn difference(compared: &Compared) -> Option<(&str, Option<change::State<'_>>, Option<change::State<'_>>)> {
    match compared {
        Compared::MissingOrChanged { path, first, second } => {
            Some((path, Some(state(first)), second.as_ref().map(state)))
        }
        Compared::OnlyInSecond { path, second } => Some((path, None, Some(state(second)))),
        // `Occupied` is a node that is ephemeral only in the second tree. `compare` has already
        // reported it as a failure, so it gets no line here.
        Compared::Equal { .. } | Compared::Ephemeral | Compared::Occupied => None,
    }
}

/// Returns the limits of a quota as servers store them.
pub(crate) fn limits(quota: Option<&Quota>) -> Value {
    quota.map(|quota| quota.limits.to_data()).into()
}

/// Returns the parts of a node that are compared.
fn state(content: &Content) -> change::State<'_> {
    change::State { data: content.node.data.as_deref(), acl: content.acl.as_deref() }
}
