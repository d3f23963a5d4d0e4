//! Runs many commands in one session: `shell`.

use std::{
    env, fs,
    io::{self, IsTerminal},
    path::PathBuf,
};

use clap::{Args, CommandFactory, FromArgMatches};
use rustyline::{CompletionType, Config, Editor, error::ReadlineError, history::FileHistory};

use super::shell_completer::ShellCompleter;
use crate::{
    args,
    args::{Cli, Command, Options},
    failure::{About, Exit, Failure},
    input::{Source, node_path, node_path::resolve, words::words},
    interrupt,
    output::Output,
    session,
    session::Session,
};

const HELP: &str = "\
All commands of zk work here, without \"zk\" before them. The shell also has these:
  cd [PATH]        change the current node, to which relative paths refer
  pwd              print the current node
  help [COMMAND]   print help
  exit             end the shell, as Ctrl-D does
Words are quoted as in a shell. Ctrl-C ends the current command, not the session, so ephemeral nodes
exist until the shell ends. Tab completes commands and nodes.

The shell also runs the lines of a file or a pipe, and stops at the first that fails:
  printf 'cd /app\\nset a 1\\nset b 2\\n' | zk shell

Lines that begin with a blank or contain secrets are not kept in the history.";

/// Run many commands in one session
#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct Shell {}

/// Whether to continue after a line.
enum Next {
    Continue,
    End,
}

impl Shell {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        session::run(options, |session| {
            interrupt::begin_shell_command();
            node_path::set_current_node("/".into());
            session::share(session, || {
                if io::stdin().is_terminal() { run_interactive(session, options) } else { read_lines(session, options) }
            })
        })
    }
}

/// Runs the lines of standard input.
fn read_lines(session: &Session, options: &Options) -> Result<(), Failure> {
    let source = Source::new(None);
    for (number, line) in source.lines()? {
        match run_line(session, options, &line) {
            Ok(Next::Continue) => {}
            Ok(Next::End) => break,
            Err(failure) => return Err(failure.about(source.line(number))),
        }
    }
    Ok(())
}

/// Runs typed lines.
fn run_interactive(session: &Session, options: &Options) -> Result<(), Failure> {
    let config = Config::builder()
        .completion_type(CompletionType::List)
        .history_ignore_space(true)
        .history_ignore_dups(true)
        .map_err(failure)?
        .build();
    let mut editor: Editor<ShellCompleter, FileHistory> = Editor::with_config(config).map_err(failure)?;
    editor
        .set_helper(Some(ShellCompleter { client: session.client.clone(), request_timeout: session.request_timeout }));
    let history = history();
    if let Some(file) = &history {
        // The first time, there is no history.
        _ = editor.load_history(file);
    }
    loop {
        let line = match editor.readline(&format!("{}> ", crate::output::escape::line(&node_path::current_node()))) {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(()),
            Err(error) => return Err(failure(error)),
        };
        if !may_contain_secret(&line) {
            editor.add_history_entry(&line).map_err(failure)?;
            if let Some(file) = &history {
                // A failure to save the history is not reported.
                _ = editor.save_history(file);
            }
        }
        interrupt::begin_shell_command();
        // Pasted text may contain several lines.
        for line in line.lines() {
            match run_line(session, options, line) {
                Ok(Next::Continue) => {}
                Ok(Next::End) => return Ok(()),
                Err(failure) => {
                    _ = failure.print(options.json);
                    break;
                }
            }
        }
    }
}

fn run_line(session: &Session, options: &Options, line: &str) -> Result<Next, Failure> {
    let words = words(line).map_err(Failure::usage)?;
    let texts: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    let texts: Vec<&str> = texts.iter().map(AsRef::as_ref).collect();
    // Accepts "zk" before the command, as in lines that were copied from elsewhere.
    if let ["zk", _, ..] = texts.as_slice() {
        return run(options, words.into_iter().skip(1));
    }
    match texts.as_slice() {
        [] => {}
        ["exit" | "quit"] => return Ok(Next::End),
        ["pwd"] => print(options, &node_path::current_node())?,
        ["cd"] => node_path::set_current_node("/".into()),
        ["cd", path] => {
            let path = resolve(&node_path::current_node(), path);
            if session.read(session.client.exists(&path)).about(&path)?.is_none() {
                return Err(Failure::new(Exit::NoNode, "no such node").about(path));
            }
            node_path::set_current_node(path);
        }
        ["help"] => print(options, &format!("{}\n{HELP}", Cli::command().render_help()))?,
        ["help", command] => return run(options, [(*command).into(), "--help".into()]),
        _ => return run(options, words),
    }
    Ok(Next::Continue)
}

fn print(options: &Options, text: &str) -> Result<(), Failure> {
    let mut output = Output::new(options);
    text.lines().try_for_each(|line| output.line(line))?;
    output.flush()
}

/// Runs a command as `zk` does.
fn run(options: &Options, words: impl IntoIterator<Item = std::ffi::OsString>) -> Result<Next, Failure> {
    let parsed = Cli::command()
        .no_binary_name(true)
        .try_get_matches_from(words)
        .and_then(|matches| Cli::from_arg_matches(&matches));
    let Cli { options: own, command } = match parsed {
        Ok(line) => line,
        Err(error) => {
            let is_failure = error.use_stderr();
            _ = args::print_parse_error(&error);
            return if is_failure { Err(Failure::Silent(Exit::Usage as u8)) } else { Ok(Next::Continue) };
        }
    };
    if matches!(command, Command::Shell(_)) {
        return Err(Failure::usage("the shell is already running"));
    }
    command.run(&own.with_defaults_of(options)).map(|()| Next::Continue)
}

/// Returns whether a line may contain a secret, so that it must not be saved.
fn may_contain_secret(line: &str) -> bool {
    ["--auth", "--sasl", "digest"].iter().any(|word| line.contains(word))
}

/// Returns the file of the history. Creates its folder if necessary.
fn history() -> Option<PathBuf> {
    let folder =
        |name, below| env::var_os(name).filter(|value| !value.is_empty()).map(|value| PathBuf::from(value).join(below));
    let folder = folder("XDG_STATE_HOME", "zk")
        .or_else(|| folder("HOME", ".local/state/zk"))
        .or_else(|| folder("LOCALAPPDATA", "zk"))?;
    fs::create_dir_all(&folder).ok()?;
    Some(folder.join("history"))
}

fn failure(error: ReadlineError) -> Failure {
    Failure::new(Exit::Other, error).about("the terminal")
}
