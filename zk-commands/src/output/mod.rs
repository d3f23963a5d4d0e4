//! Writes results to standard output.
//!
//! On a terminal, text passes through [`escape`], so that a server cannot inject terminal control
//! sequences. Files and pipes get the text unchanged. The modules below format particular results.

pub(crate) mod change;
pub(crate) mod json;

use std::{
    fmt,
    io::{self, BufWriter, IsTerminal, Stdout, Write},
};

use serde_json::Value;

use crate::{
    failure::Failure,
    last_line::{self, begin_write, end_line_before_note},
    note::note,
    options::Options,
    text::escape,
};

/// Standard output, as text or JSON.
pub(crate) struct Output {
    stdout: BufWriter<Stdout>,
    is_terminal: bool,
    is_json: bool,
}

impl Output {
    pub(crate) fn new(options: &Options) -> Self {
        let stdout = io::stdout();
        Self { is_terminal: stdout.is_terminal(), stdout: BufWriter::new(stdout), is_json: options.json }
    }

    /// Prints a result as a line of JSON or text.
    pub(crate) fn print_json_or_text(
        &mut self,
        to_json: impl FnOnce() -> Value,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        if self.is_json { self.value(&to_json()) } else { self.line(text()) }
    }

    /// Prints a result only if the output is JSON.
    pub(crate) fn print_if_json(&mut self, to_json: impl FnOnce() -> Value) -> Result<(), Failure> {
        if self.is_json { self.value(&to_json()) } else { Ok(()) }
    }

    /// Prints a line of text, escaped if standard output is a terminal.
    pub(crate) fn line(&mut self, line: impl fmt::Display) -> Result<(), Failure> {
        begin_write()?;
        if self.is_terminal {
            return Ok(writeln!(self.stdout, "{}", escape::line(&line.to_string()))?);
        }
        Ok(writeln!(self.stdout, "{line}")?)
    }

    /// Prints a line of JSON.
    pub(crate) fn value(&mut self, value: &Value) -> Result<(), Failure> {
        self.json(format_args!("{value}\n"))
    }

    /// Prints a piece of JSON.
    pub(crate) fn json(&mut self, piece: impl fmt::Display) -> Result<(), Failure> {
        begin_write()?;
        if self.is_terminal {
            return Ok(write!(self.stdout, "{}", escape::json(&piece.to_string()))?);
        }
        Ok(write!(self.stdout, "{piece}")?)
    }

    /// Prints a node's data, escaped if standard output is a terminal.
    pub(crate) fn data(&mut self, data: &[u8]) -> Result<(), Failure> {
        if !self.is_terminal {
            begin_write()?;
            if !data.ends_with(b"\n") {
                last_line::leave_open();
            }
            return Ok(self.stdout.write_all(data)?);
        }
        let text = escape::data(data);
        self.stdout.write_all(text.as_bytes())?;
        if !text.is_empty() && !text.ends_with('\n') {
            self.stdout.write_all(b"\n")?;
        }
        Ok(())
    }

    /// Prints a node's data as [`data`](Self::data) does, and always ends the line.
    pub(crate) fn data_line(&mut self, data: &[u8]) -> Result<(), Failure> {
        self.data(data)?;
        let is_ended = data.ends_with(b"\n") || (self.is_terminal && !data.is_empty());
        if is_ended { Ok(()) } else { self.line("") }
    }

    /// Flushes the output. Call this at the end, and before a long wait.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        Ok(self.stdout.flush()?)
    }

    /// Prints a warning on standard error, on a line of its own after the results so far.
    pub(crate) fn warn(&mut self, text: impl fmt::Display) {
        // The command's final flush reports an error.
        _ = self.flush();
        end_line_before_note();
        note(format_args!("zk: warning: {text}"));
    }

    pub(crate) fn is_json(&self) -> bool {
        self.is_json
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.is_terminal
    }
}
