//! Tab completion in `zk shell`: commands, their options, and node paths.

use std::time::Duration;

use clap::{Arg, Command};
use rustyline::{Context, Helper, completion::Completer, highlight::Highlighter, hint::Hinter, validate::Validator};
use zk_proto::client::Client;

use super::{completion::candidates, zkcli};
use crate::input::{
    node_path,
    words::{last_word, quoted},
};

const SHELL_COMMANDS: [&str; 3] = ["cd", "exit", "pwd"];

pub(super) struct ShellCompleter {
    /// Builds the clap definition of all `zk` commands.
    pub(super) syntax: fn() -> Command,
    pub(super) client: Client,
    pub(super) request_timeout: Duration,
}

impl Completer for ShellCompleter {
    type Candidate = String;

    fn complete(&self, line: &str, pos: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        let (start, prefix) = last_word(&line[..pos]);
        let mut found = self.possible_words(&line[..start], prefix);
        found.retain(|word| word.starts_with(prefix));
        // Offer zkCli's commands only as a last resort, or `getAcl` would make `ge` ambiguous.
        if found.is_empty() && start == 0 {
            found.extend(zkcli::zkcli_only_names().filter(|name| name.starts_with(prefix)).map(String::from));
        }
        if let [word] = &mut found[..] {
            *word = final_insertion(word);
        } else {
            found.iter_mut().for_each(|word| *word = quoted(word).into_owned());
        }
        Ok((start, found))
    }
}

impl ShellCompleter {
    /// Returns the words that may follow `preceding_text`. Not all of them begin with `prefix`.
    fn possible_words(&self, preceding_text: &str, prefix: &str) -> Vec<String> {
        // The shell accepts `zk ls` as well as `ls`.
        let mut words = preceding_text.split_whitespace().filter(|word| *word != "zk").peekable();
        // clap does not know these commands, so their arguments are completed as paths.
        if words.peek().copied().is_some_and(is_shell_only_command) {
            return self.nodes(prefix);
        }

        // Skip `help`, and descend to the subcommand that has been typed so far.
        words.next_if_eq(&"help");
        let mut root_command = (self.syntax)();
        root_command.build();
        let mut command = &root_command;
        while let Some(subcommand) = words.peek().and_then(|word| command.find_subcommand(word)) {
            command = subcommand;
            words.next();
        }

        if let Some(values) = words.last().and_then(|word| option_values(command, word)) {
            values
        } else if prefix.starts_with('-') {
            options(command)
        } else if command.has_subcommands() {
            let mut names: Vec<String> = subcommand_names(command).collect();
            if command.get_name() == root_command.get_name() {
                names.extend(SHELL_COMMANDS.map(String::from));
            }
            names
        } else {
            self.nodes(prefix)
        }
    }

    /// Returns the nodes that complete a path. They are relative if the path is.
    fn nodes(&self, prefix: &str) -> Vec<String> {
        // After `cd /app`, the prefix `db/co` gives `typed` = `db/`, `name` = `co` and `folder` =
        // `/app/db/`.
        let (typed, name) = prefix.split_at(prefix.rfind('/').map_or(0, |slash| slash + 1));
        let parent = node_path::resolve(&node_path::current_node(), typed);
        let folder = if parent == "/" { parent } else { format!("{parent}/") };
        // A node that cannot be read has no candidates.
        let found = candidates(&self.client, self.request_timeout, &format!("{folder}{name}")).unwrap_or_default();
        found.iter().map(|path| format!("{typed}{}", &path[folder.len()..])).collect()
    }
}

/// Returns the text to insert when `word` is the only candidate. Appends a space, unless `word` is
/// a path that ends in a slash.
fn final_insertion(word: &str) -> String {
    let quoted = quoted(word);
    if !word.ends_with('/') {
        return format!("{quoted} ");
    }
    // Leave the quote open, so that the user can continue with a child's name.
    quoted.trim_suffix(['"', '\'']).to_string()
}

fn is_shell_only_command(word: &str) -> bool {
    SHELL_COMMANDS.contains(&word) || zkcli::zkcli_only_names().any(|name| name == word)
}

fn subcommand_names(command: &Command) -> impl Iterator<Item = String> + use<'_> {
    let shown = command.get_subcommands().filter(|command| !command.is_hide_set());
    // The user is already in a shell.
    shown.map(|command| command.get_name().to_string()).filter(|name| name != "shell")
}

fn options(command: &Command) -> Vec<String> {
    let shown = command.get_arguments().filter(|option| !option.is_hide_set());
    shown.filter_map(Arg::get_long).map(|name| format!("--{name}")).collect()
}

/// Returns the possible values of the option `word`, or `None` unless it takes a value.
fn option_values(command: &Command, word: &str) -> Option<Vec<String>> {
    let name = word.strip_prefix("--")?;
    let option = command.get_arguments().find(|option| option.get_long() == Some(name))?;
    let values = option.get_possible_values();
    option.get_action().takes_values().then(|| values.iter().map(|value| value.get_name().to_string()).collect())
}

impl Helper for ShellCompleter {}
impl Hinter for ShellCompleter {
    type Hint = String;
}
impl Highlighter for ShellCompleter {}
impl Validator for ShellCompleter {}
