//! Keeps results and notes from continuing a line that node data has left open.

use std::{
    cell::Cell,
    io::{self, Write},
};

use crate::platform;

thread_local! {
    // Not a field of `Output`, because it must last from one command of `zk shell` to the next.
    static LAST_LINE: Cell<LastLine> = const { Cell::new(LastLine::Ended) };
}

/// Whether the output so far ends with a newline.
///
/// Node data is written to files and pipes without an added newline, so that a script with a single
/// `get` prints the exact bytes. The newline is added only if a later command prints too.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastLine {
    Ended,
    /// The current command has printed data without a line end.
    Open,
    /// An earlier command of `zk shell` has printed data without a line end.
    LeftOpenByEarlierCommand,
}

/// Records that the current command has printed data without a line end.
pub(crate) fn leave_open() {
    LAST_LINE.set(LastLine::Open);
}

/// Makes the next output begin on its own line. `zk shell` calls this after each command.
pub(crate) fn end_command() {
    if LAST_LINE.get() == LastLine::Open {
        LAST_LINE.set(LastLine::LeftOpenByEarlierCommand);
    }
}

/// Ends the line that an earlier command has left open. Must precede all output to a file or pipe.
/// Assumes that the coming write ends its line; a write that does not must call [`leave_open`].
/// On a terminal, node data never leaves a line open.
pub(crate) fn begin_write() -> io::Result<()> {
    match LAST_LINE.replace(LastLine::Ended) {
        LastLine::LeftOpenByEarlierCommand => io::stdout().write_all(b"\n"),
        LastLine::Ended | LastLine::Open => Ok(()),
    }
}

/// Ends an open line of node data, if a note on standard error would otherwise continue it, as
/// under `2>&1`. The data must have been flushed.
pub(crate) fn end_line_before_note() {
    if LAST_LINE.get() != LastLine::Ended && platform::are_outputs_joined() {
        LAST_LINE.set(LastLine::Ended);
        _ = io::stdout().write_all(b"\n");
    }
}

/// As [`end_line_before_note`], but only for the data of an earlier command, which is flushed.
pub(crate) fn end_earlier_line_before_note() {
    if LAST_LINE.get() == LastLine::LeftOpenByEarlierCommand {
        end_line_before_note();
    }
}
