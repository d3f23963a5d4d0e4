//! The data of a node, from the command line, a file or standard input.

use std::{ffi::OsString, fmt, path::PathBuf};

use clap::{ArgMatches, Args};
use zk_proto::{acl::Perms, record::Acl};

use super::file::{self, Limit};
use crate::failure::{About, Exit, Failure};

/// Data of a node on the command line.
///
/// An argument that begins with a dash is parsed as an option, unless it is "-" or a negative
/// number. This keeps a mistyped option from being written as data.
#[derive(Args, Debug)]
#[group(multiple = false)]
pub(crate) struct Data {
    /// The data; "-" reads standard input. Write data that begins with a dash after "--"
    #[arg(value_name = "DATA", allow_negative_numbers = true)]
    argument: Option<OsString>,

    /// Read the data from a file; "-" reads standard input
    #[arg(short, long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    file: Option<PathBuf>,
}

// The option of commands that read their input from another program.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct EmptyInput {
    /// Accept empty input. Without this option, that is an error, because the command before the
    /// pipe may have failed
    #[arg(long)]
    pub(crate) allow_empty: bool,
}

impl EmptyInput {
    /// Returns the result for a `source` that was empty.
    pub(crate) fn refuse(self, source: impl fmt::Display) -> Result<(), Failure> {
        if self.allow_empty {
            return Ok(());
        }
        Err(Failure::new(Exit::Other, "it was empty, so nothing was changed (--allow-empty accepts that)")
            .about(source))
    }
}

impl Data {
    /// Returns the data argument of a parsed command.
    pub(crate) fn argument_in(command: &ArgMatches) -> Option<&OsString> {
        command.get_one("argument")
    }

    /// Fails if the data argument looks like a further entry of `acl`, as in `--acl ENTRY1 ENTRY2`.
    pub(crate) fn refuse_acl_entry(&self, acl: &[Acl]) -> Result<(), Failure> {
        let entry = self.argument.as_ref().and_then(|text| text.to_str()?.parse::<Acl>().ok());
        if !acl.is_empty() && entry.is_some_and(|entry| entry.perms != Perms::NONE) {
            return Err(Failure::usage(
                "the node's data looks like an entry for --acl, which takes several only with commas; if it is the \
                 data, pass it with -f FILE or \"-\"",
            ));
        }
        Ok(())
    }

    /// Returns the data, or `None` when there is none.
    pub(crate) fn read(self, limit: Limit, empty_input: EmptyInput) -> Result<Option<Vec<u8>>, Failure> {
        let pipe = self.pipe();
        let data = self.read_source(limit)?;
        if let Some(pipe) = pipe.filter(|_| data.as_ref().is_some_and(Vec::is_empty)) {
            empty_input.refuse(pipe)?;
        }
        Ok(data)
    }

    fn read_source(self, limit: Limit) -> Result<Option<Vec<u8>>, Failure> {
        let standard_input = || limit.read(super::standard_input()?).about("standard input");
        match (self.argument, self.file) {
            (None, None) => Ok(None),
            (Some(argument), _) if argument == "-" => standard_input().map(Some),
            (Some(argument), _) => Ok(Some(argument.into_encoded_bytes())),
            (None, Some(file)) if file.as_os_str() == "-" => standard_input().map(Some),
            (None, Some(file)) => {
                file::open(&file).and_then(|opened| limit.read(opened)).map(Some).about(file.display())
            }
        }
    }

    /// Returns the name of the data's source if that is standard input or a pipe, as with
    /// `-f <(COMMAND)`.
    fn pipe(&self) -> Option<String> {
        if self.is_standard_input() {
            return Some("standard input".into());
        }
        // `/dev/null` is not a regular file either, but it is empty on purpose.
        let is_pipe = |file: &&PathBuf| !file.is_file() && file.as_os_str() != "/dev/null";
        self.file.as_ref().filter(is_pipe).map(|file| file.display().to_string())
    }

    pub(crate) fn is_standard_input(&self) -> bool {
        self.argument.as_ref().is_some_and(|argument| argument == "-")
            || self.file.as_ref().is_some_and(|file| file.as_os_str() == "-")
    }
}
