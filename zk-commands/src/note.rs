//! Prints what is not a result: notes on standard error, help, and usage errors.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    ffi::OsString,
    fmt,
    io::{self, IsTerminal, Write},
    process::ExitCode,
    sync::{
        Mutex, PoisonError,
        mpsc::{self, SyncSender},
    },
    thread::{self, JoinHandle},
};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use serde_json::Value;
use zk_proto::{Chroot, internal::hide_options, path};

use crate::{
    last_line,
    text::{escape, shorten_message, shorten_word},
};

/// How many notes may wait for standard error. Further ones are dropped.
const QUEUE_LEN: usize = 1024;

thread_local! {
    /// Takes this thread's notes while a [`BackgroundNotes`] exists.
    static QUEUE: RefCell<Option<SyncSender<String>>> = const { RefCell::new(None) };
}

/// The paths that [`hide_options_of`] has recorded.
static PATHS_WITH_OPTIONS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Keeps the options of a chroot such as `/app;password=secret` out of all later messages. Many of
/// these name a node by its server path, such as a quota's node or a parent of the chroot.
pub(crate) fn hide_options_of(chroot: &Chroot) {
    let paths = path::ancestors(chroot.as_str()).filter(|path| hide_options(path) != *path);
    PATHS_WITH_OPTIONS.lock().unwrap_or_else(PoisonError::into_inner).extend(paths.map(String::from));
}

/// Returns a part of a message without the options of any chroot.
pub(crate) fn redact(text: String) -> String {
    let paths = PATHS_WITH_OPTIONS.lock().unwrap_or_else(PoisonError::into_inner);
    // In reverse order, each path comes before its prefixes, which would hide only a part of it.
    paths.iter().rev().fold(text, |text, path| text.replace(path, &hide_options(path)))
}

/// Prints a line on standard error, with control characters escaped. Ignores write errors.
pub(crate) fn note(text: impl fmt::Display) {
    let line = format!("{}\n", escape::line(&shorten_message(&redact(text.to_string()))));
    QUEUE.with_borrow(|queue| match queue {
        Some(queue) => _ = queue.try_send(line),
        None => print(line),
    });
}

/// Prints a warning, unless this process has printed it before.
pub(crate) fn warn_once(text: impl fmt::Display) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED.lock().unwrap_or_else(PoisonError::into_inner).insert(text.to_string()) {
        note(format_args!("zk: warning: {text}"));
    }
}

fn print(line: String) {
    last_line::end_earlier_line_before_note();
    _ = io::stderr().write_all(line.as_bytes());
}

/// Lets another thread print this thread's notes, so that [`note`] never blocks.
pub(crate) fn in_background() -> io::Result<BackgroundNotes> {
    let (queue, lines) = mpsc::sync_channel(QUEUE_LEN);
    let printer = thread::Builder::new().name("notes".into()).spawn(move || lines.into_iter().for_each(print))?;
    QUEUE.set(Some(queue));
    Ok(BackgroundNotes(Some(printer)))
}

/// The guard of [`in_background`]. Dropping it waits until all notes are printed.
pub(crate) struct BackgroundNotes(Option<JoinHandle<()>>);

impl Drop for BackgroundNotes {
    fn drop(&mut self) {
        QUEUE.set(None);
        _ = self.0.take().map(JoinHandle::join);
    }
}

/// Prints JSON on standard error. For a terminal, also escapes characters that could control it.
pub(crate) fn note_json(value: &Value) {
    let encoded = value.to_string();
    let text = if io::stderr().is_terminal() { escape::json(&encoded) } else { encoded.into() };
    print(format!("{text}\n"));
}

/// Turns a help request into an error unless one of `words` is exactly `-h`, `--help` or `help`.
/// clap reads data such as `-host` as `-h`, so `zk set /a -host` would exit with 0 without writing.
pub(crate) fn refuse_stray_help(error: clap::Error, words: &[OsString]) -> clap::Error {
    let asks_for_help = |word: &OsString| matches!(word.to_str(), Some("-h" | "--help" | "help"));
    if error.kind() != ErrorKind::DisplayHelp || words.iter().any(asks_for_help) {
        return error;
    }
    clap::Error::raw(ErrorKind::UnknownArgument, "-h must stand alone; write data that begins with a dash after --\n")
}

/// Redacts credentials and ACL entries in a parse error: `digest:bob:secret` becomes `digest:…`.
/// Also redacts the options of a misplaced server list, and shortens a long word.
pub(crate) fn hide_secrets(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand] {
        let Some(ContextValue::String(word)) = error.get(kind) else { continue };
        let is_scheme = |text: &str| text.starts_with(char::is_alphabetic) && !text.contains('/');
        let shown = match word.split_once(':') {
            Some((scheme, rest)) if is_scheme(scheme) && rest.contains(':') => format!("{scheme}:…"),
            _ => word.clone(),
        };
        error.insert(kind, ContextValue::String(shorten_word(&hide_options(&shown)).into()));
    }
    error
}

/// Prints help or a usage error, and returns the exit code.
pub(crate) fn print_parse_error(error: &clap::Error) -> ExitCode {
    let text = error.render().to_string();
    // A closed standard error or output is not a failure.
    _ = if error.use_stderr() {
        let is_help = error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
        let text = if is_help { text.as_str().into() } else { shorten_message(&text) };
        io::stderr().write_all(escape::lines(&text).as_bytes())
    } else {
        io::stdout().write_all(text.as_bytes())
    };
    u8::try_from(error.exit_code()).map_or(ExitCode::FAILURE, ExitCode::from)
}
