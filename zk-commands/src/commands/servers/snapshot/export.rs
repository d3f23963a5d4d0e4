//! Prints a tree from a server's files in the format of `zk import`: `snapshot --export`.

use zk_proto::storage::{Node, Owner, Tree};

use super::Snapshot;
use crate::{
    failure::{Exit, Failure, result_after_printing},
    note::note,
    output::Output,
    platform::are_outputs_joined,
    tree::{
        counters::Counter, export_file, import_forecast::ImportForecast, quotas::limits_path, rebase::relative_path,
        unexported::Unexported,
    },
};

impl Snapshot {
    /// Runs `--export`: prints the subtree at the path `self.below` as a JSON array, then warns
    /// about what an import of that array would lose or reject. `is_outdated` says that the logs of
    /// `tree` are incomplete.
    pub(super) fn export(&self, output: &mut Output, tree: &Tree, is_outdated: bool) -> Result<(), Failure> {
        if tree.get(&self.below).is_none() {
            return Err(Failure::new(Exit::NoNode, "the node did not exist").about(&self.below));
        }
        let mut report = ExportReport::new(&self.below);
        self.print_export(output, tree, &mut report)?;
        let failure = report.missing_acl_failure();
        let is_complete = failure.is_none() && !is_outdated;
        let flushed = output.json(export_file::end(is_complete)).and_then(|()| output.flush());
        if !is_complete {
            note(export_file::INCOMPLETE);
        }
        // The notes would make the file invalid JSON.
        if !are_outputs_joined() {
            self.print_export_warnings(report);
        }
        result_after_printing(flushed, failure)
    }

    /// Prints the JSON array without its end, and records each exported or skipped node in
    /// `report`.
    fn print_export<'a>(
        &self,
        output: &mut Output,
        tree: &'a Tree,
        report: &mut ExportReport<'a>,
    ) -> Result<(), Failure> {
        let is_reserved = |path: &str| path == "/zookeeper" || path.starts_with("/zookeeper/");
        // `/zookeeper` belongs to the servers, so it is left out, unless the user has asked for
        // that node or one below it.
        let skips_reserved = !is_reserved(&self.below);
        let with_acl = !self.no_acl;
        let mut separator = "[\n";
        for (path, node) in self.nodes(tree) {
            if skips_reserved && is_reserved(path) {
                continue;
            }
            // Ephemeral nodes are left out, unless the user has named one as the root: it has no
            // children, so the export would be empty.
            let is_export_root = **path == *self.below;
            match node.owner() {
                Owner::Session(_) if !is_export_root => {
                    report.ephemerals += 1;
                    continue;
                }
                // The format cannot mark these kinds, so an import makes them persistent nodes.
                // Count them to warn about that.
                Owner::Container | Owner::Ttl(_) => report.containers_and_ttls += 1,
                _ => {}
            }
            // The server's files may lack a node's ACL. Such a node cannot be exported as
            // requested, so it is left out, and the command fails after printing the other nodes.
            if with_acl && node.acl.is_none() {
                report.without_acl.push(path);
                continue;
            }
            let acl = if with_acl { node.acl.as_deref() } else { None };
            let counter = (!self.no_counters).then(|| counter_of(node));
            report.import_problems.add(path, node.data.as_deref(), acl, counter);
            report.add_exported(tree, path, node);

            let exported_path = relative_path(path, &self.below).unwrap_or(path);
            let entry = export_file::node(exported_path, node.data.as_deref(), acl, counter);
            output.json(format_args!("{separator}{entry}"))?;
            separator = ",\n";
        }
        Ok(())
    }

    /// Prints what an import would lose or reject. Begin a new text with "warning:", as in
    /// `zk export`.
    fn print_export_warnings(&self, report: ExportReport<'_>) {
        let ExportReport { ephemerals, containers_and_ttls, .. } = report;
        if ephemerals > 0 {
            note(format_args!("zk: {ephemerals} ephemeral nodes were left out"));
        }
        report.import_problems.warn_of_limits();
        // Data versions and quotas do not matter to a user who wants only the data.
        if !(self.no_acl && self.no_counters) {
            report.versions_and_quotas.warn();
        }
        if containers_and_ttls > 0 {
            note(format_args!(
                "zk: {containers_and_ttls} containers and nodes with a TTL will be imported as persistent nodes"
            ));
        }
    }
}

/// What `--export` collects for its warnings.
struct ExportReport<'a> {
    /// The number of ephemeral nodes that were skipped.
    ephemerals: usize,
    containers_and_ttls: usize,
    /// The nodes that were skipped because the snapshot lacks their ACL.
    without_acl: Vec<&'a str>,
    /// Simulates an import, to find the nodes and counters that exceed its default limits.
    import_problems: ImportForecast<'a>,
    /// State that the export format cannot express.
    versions_and_quotas: Unexported,
}

impl<'a> ExportReport<'a> {
    fn new(root: &'a str) -> Self {
        Self {
            ephemerals: 0,
            containers_and_ttls: 0,
            without_acl: Vec::new(),
            import_problems: ImportForecast::new(root),
            versions_and_quotas: Unexported::default(),
        }
    }

    fn add_exported(&mut self, tree: &Tree, path: &str, node: &Node) {
        self.versions_and_quotas.add_node(path, &node.client_stat());
        let has_quota = tree.get(&limits_path(path)).is_some();
        if has_quota {
            self.versions_and_quotas.add_quota(path);
        }
    }

    fn missing_acl_failure(&self) -> Option<Failure> {
        let first = self.without_acl.first()?;
        let count = self.without_acl.len();
        let message = format!("{count} nodes were left out, because the file lacks their ACLs");
        Some(Failure::new(Exit::Other, message).about(first))
    }
}

fn counter_of(node: &Node) -> u32 {
    Counter::from_stat(&node.client_stat()).next_number()
}
