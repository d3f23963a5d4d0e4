//! Collects the nodes that one message is about.

use crate::{note::note, text::and_others};

/// The number of nodes, and the path of the first.
#[derive(Default)]
pub(crate) struct AffectedNodes {
    first_path: Option<String>,
    count: usize,
}

impl AffectedNodes {
    pub(crate) fn add(&mut self, path: &str) {
        self.first_path.get_or_insert_with(|| path.to_owned());
        self.count += 1;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns `message` about the first node, and counts the others. `None` if there is no node.
    pub(crate) fn describe(&self, message: &str) -> Option<String> {
        let first = self.first_path.as_ref()?;
        Some(format!("{first}: {message}{}", and_others(self.count - 1)))
    }

    pub(crate) fn warn(&self, message: &str) {
        self.warn_with_prefix("", message);
    }

    pub(crate) fn warn_with_prefix(&self, prefix: &str, message: &str) {
        if let Some(description) = self.describe(message) {
            note(format_args!("zk: {prefix}{description}"));
        }
    }
}
