//! The commands. Each file contains related commands, with their options and help.

pub(crate) mod completion;
pub(crate) mod coordination;
pub(crate) mod nodes;
pub(crate) mod servers;
pub(crate) mod shell;
mod shell_completer;
pub(crate) mod trees;
pub(crate) mod zkcli;
