//! Edits a node in an editor: `edit`.

use std::{
    env,
    ffi::OsString,
    io::Write,
    path::{Path, PathBuf},
    process::Command,
};

use clap::Args;
use serde_json::json;
use tempfile::TempPath;
use zk_blocking::Wait;
use zk_proto::{
    client::{Error, ErrorKind},
    code::ErrorCode,
    path,
    record::Stat,
};

use crate::{
    child,
    failure::{About, Exit, Failure, Needs},
    input::{file, gzip::Gzip, node_path::NodePath},
    note::note,
    options::Options,
    output::json,
    session::{self, Session},
};

/// Edit a node's data in an editor
///
/// The variable VISUAL or EDITOR sets the editor; the default is vi. The saved text is written only
/// if the node has not changed meanwhile; otherwise it stays in a file. Nothing is written if the
/// editor fails or the text is unchanged. If the data did not end with a line end, one that the
/// editor has added is removed.
#[derive(Args, Debug)]
pub(crate) struct Edit {
    /// The node
    path: NodePath,

    #[command(flatten)]
    gzip: Gzip,
}

impl Edit {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        session::run(options, |session| {
            let (data, stat) = session.read(session.client.get_data(&self.path)).about(&self.path)?;
            let data = self.gzip.unpack(data).about(&self.path)?;
            if std::str::from_utf8(&data).is_err() {
                let message = "the data is not text, and an editor may damage it: use --gzip if it is compressed, or zk get and zk set -f FILE";
                return Err(Failure::new(Exit::Other, message).about(&self.path));
            }
            let draft = create_draft(&self.path, &data)?;
            run_editor(&draft)?;
            // Read the file back, up to a size limit. On failure, keep it so that no edit is lost.
            let mut edited = match file::open_regular(&draft).and_then(|file| self.gzip.limit(options).read(file)) {
                Ok(edited) => edited,
                Err(error) => {
                    return Err(Failure::from(error).with_note("the file stays").about(keep(draft).display()));
                }
            };
            // Remove a final newline that the editor has added.
            if !data.ends_with(b"\n") && edited.ends_with(b"\n") {
                edited.pop();
            }
            if *edited == *data {
                note(format_args!("zk: {}: not changed", self.path));
                return Ok(());
            }
            let stat = match self.write(session, &self.gzip.pack(edited)?, &stat) {
                Ok(stat) => stat,
                Err(error) => return Err(self.write_failure(error, &keep(draft))),
            };
            session.output.print_if_json(|| json!({ "path": &*self.path, "stat": json::stat(&stat) }))
        })
    }

    /// Explains a failed write, and names the file that still has the edited text.
    fn write_failure(&self, error: Error, kept_file: &Path) -> Failure {
        let failure = if error.code() == Some(ErrorCode::BadVersion) {
            Failure::new(Exit::Conflict, "the node was changed meanwhile")
        } else {
            Needs::WRITE.explain(error)
        };
        failure.about(&self.path).with_note(format_args!("your text is in {}", kept_file.display()))
    }

    /// Writes `data`, unless the node has changed since it had the stat `before_edit`.
    fn write(&self, session: &Session, data: &[u8], before_edit: &Stat) -> Result<Stat, Error> {
        let Session { client, request_timeout, .. } = session;
        // A node that was deleted and created again may have the same version, so compare `czxid`.
        // `sync` comes first, because a lagging server could still show the old node.
        client.sync(&self.path).timeout(*request_timeout).wait()?;
        let current = client.exists(&self.path).timeout(*request_timeout).wait()?;
        let was_recreated = current.is_some_and(|stat| stat.czxid != before_edit.czxid);
        if was_recreated {
            return Err(ErrorKind::Server(ErrorCode::BadVersion).into());
        }
        client.set_data(&self.path, data).version(before_edit.version).timeout(*request_timeout).wait()
    }
}

fn run_editor(file: &Path) -> Result<(), Failure> {
    let mut command = editor()?;
    command.arg(file);
    let status = child::run(command)?;
    if !status.success() {
        return Err(Failure::new(Exit::Other, format_args!("the editor failed ({status}); nothing was written")));
    }
    Ok(())
}

/// Returns the user's editor, with its arguments.
fn editor() -> Result<Command, Failure> {
    let variable = |name| env::var_os(name).filter(|value: &OsString| !value.is_empty()).map(|value| (name, value));
    let (name, editor) = variable("VISUAL").or_else(|| variable("EDITOR")).unwrap_or(("EDITOR", "vi".into()));
    // The path of a program may contain blanks.
    if Path::new(&editor).is_file() {
        return Ok(Command::new(editor));
    }
    let words = editor_words(&editor.to_string_lossy()).about(name)?;
    let [program, arguments @ ..] = words.as_slice() else {
        return Err(Failure::usage("the variable names no editor").about(name));
    };
    let mut command = Command::new(program);
    command.args(arguments);
    Ok(command)
}

/// Splits a command line by the rules of `sh`, with which other programs run the editor.
#[cfg(unix)]
fn editor_words(line: &str) -> Result<Vec<OsString>, Failure> {
    let words = shlex::split(line).ok_or_else(|| Failure::usage("a quote is not closed"))?;
    Ok(words.into_iter().map(OsString::from).collect())
}

/// Splits a command line, and keeps the backslashes of its paths.
#[cfg(not(unix))]
fn editor_words(line: &str) -> Result<Vec<OsString>, Failure> {
    crate::input::words::words(line).map_err(Failure::usage)
}

/// Creates a file for the editor, which only this user can open.
fn create_draft(node: &str, data: &[u8]) -> Result<TempPath, Failure> {
    const MAX_NAME_CHARS: usize = 100;
    // The file ends with the node's name, from which the editor infers the type of the text.
    let is_plain = |character: &char| character.is_ascii_alphanumeric() || ".-_".contains(*character);
    let name: String = path::name(node).chars().filter(is_plain).take(MAX_NAME_CHARS).collect();
    let created = tempfile::Builder::new().prefix("zk-").suffix(&format!("-{name}")).tempfile();
    let mut draft = created.about(env::temp_dir().display())?;
    draft.write_all(data).about(draft.path().display())?;
    Ok(draft.into_temp_path())
}

/// Keeps the file, and returns its path.
fn keep(mut draft: TempPath) -> PathBuf {
    draft.disable_cleanup(true);
    draft.to_path_buf()
}
