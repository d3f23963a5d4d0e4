//! Suggests the command that the user has meant, where clap's similarity of names fails.

use std::ffi::OsString;

use clap::{
    Command,
    error::{ContextKind, ContextValue, ErrorKind},
};

/// Words of other tools for the commands of `zk acl`.
const ACL_SYNONYMS: &[(&str, &str)] =
    &[("del", "remove"), ("delete", "remove"), ("grant", "add"), ("revoke", "remove"), ("rm", "remove")];

/// Replaces clap's suggestions for an unknown command, if it is a synonym of a command or has two
/// neighbouring letters of one swapped.
pub(crate) fn improve(mut error: clap::Error, syntax: impl Fn() -> Command, words: &[OsString]) -> clap::Error {
    if error.kind() != ErrorKind::InvalidSubcommand {
        return error;
    }
    let Some(typed) = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string) else { return error };
    let zk = syntax();
    let meant = match parent_command(syntax(), words) {
        None => with_letters_swapped(&zk, &typed).map(str::to_owned),
        Some(parent) => {
            let synonym = ACL_SYNONYMS.iter().find(|(word, _)| parent == "acl" && *word == typed);
            let swapped = || with_letters_swapped(zk.find_subcommand(&parent)?, &typed);
            synonym.map(|(_, name)| *name).or_else(swapped).map(|name| format!("{parent} {name}"))
        }
    };
    if let Some(meant) = meant {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::String(meant));
    }
    error
}

/// Returns the command that precedes an unknown one, such as `acl` in `zk acl delete`.
pub(crate) fn parent_command(syntax: Command, words: &[OsString]) -> Option<String> {
    let parsed = syntax.ignore_errors(true).try_get_matches_from(words).ok()?;
    parsed.subcommand_name().map(str::to_owned)
}

/// Returns the subcommand whose name results from swapping two neighbouring letters of `typed`.
fn with_letters_swapped<'a>(parent: &'a Command, typed: &str) -> Option<&'a str> {
    // A swap is one edit by the first measure, but two by the second.
    let is_swap = |name: &&str| strsim::osa_distance(name, typed) == 1 && strsim::levenshtein(name, typed) == 2;
    parent.get_subcommands().map(Command::get_name).find(is_swap)
}
