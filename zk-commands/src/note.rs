//! Prints what is not a result: notes on standard error, help, and errors of the command line.

use std::{
    fmt,
    io::{self, IsTerminal, Write},
    process::ExitCode,
};

use serde_json::Value;

use crate::text::escape;

/// Prints a note on standard error, escaped. Ignores a closed standard error.
pub(crate) fn note(text: impl fmt::Display) {
    _ = writeln!(io::stderr(), "{}", escape::line(&text.to_string()));
}

/// Prints JSON on standard error.
pub(crate) fn note_json(value: &Value) {
    let encoded = value.to_string();
    let text = if io::stderr().is_terminal() { escape::json(&encoded) } else { encoded.into() };
    _ = writeln!(io::stderr(), "{text}");
}

/// Prints help or an error of the command line, and returns the exit code.
pub(crate) fn print_parse_error(error: &clap::Error) -> ExitCode {
    let text = error.render().to_string();
    // A closed standard error or output is not a failure.
    _ = if error.use_stderr() {
        io::stderr().write_all(escape::lines(&text).as_bytes())
    } else {
        io::stdout().write_all(text.as_bytes())
    };
    u8::try_from(error.exit_code()).map_or(ExitCode::FAILURE, ExitCode::from)
}
