//! Credentials from the command line or a file. Error messages never include the secrets.

use std::{ffi::OsStr, io::Read, path::Path, time::Duration};

use zk_proto::{AuthInfo, internal};
use zk_settings::{MAX_FILE_BYTES, Sasl, SettingsError, parse_auth};

use crate::{
    failure::{About, Exit, Failure},
    input::Source,
    options::Options,
};

/// Returns the credentials of `--auth` and `--auth-file`.
pub(super) fn of_options(options: &Options) -> Result<Vec<AuthInfo>, Failure> {
    let mut all = Vec::new();
    for auth in &options.auth {
        all.push(parse_auth(auth.as_encoded_bytes()).map_err(|error| Failure::usage(error.reason()).about("--auth"))?);
    }
    if let Some(file) = &options.auth_file {
        all.extend(from_file(file, options.connect_timeout())?);
    }
    Ok(all)
}

/// Parses the value of `--sasl`.
pub(super) fn sasl(given: &OsStr) -> Result<Sasl, Failure> {
    let invalid = |message: &str| Failure::usage(message).about("--sasl");
    let text = given.to_str().ok_or_else(|| invalid("this is not UTF-8 text"))?;
    text.parse().map_err(|error: SettingsError| invalid(error.reason()))
}

/// Reads credentials, one per line. Skips empty lines and comments. Refuses a final blank, and
/// a `#` after a blank, because they may or may not belong to the password.
pub(super) fn from_file(path: &Path, timeout: Duration) -> Result<Vec<AuthInfo>, Failure> {
    let file = Source::new(Some(path.to_path_buf()));
    let may_be_pipe = !path.is_file() && !file.is_terminal();
    let text = match read(&file, may_be_pipe.then_some(timeout)) {
        // The user has passed the secret itself by mistake. The usual error would print it.
        Err(_) if looks_like_credentials(path) => {
            let advice = "expected the name of a file; use the variable ZK_AUTH to pass credentials directly";
            return Err(Failure::usage(advice).about("--auth-file"));
        }
        text => text?,
    };
    let mut all = Vec::new();
    for line in file.lines_of(text) {
        let (number, line) = line.map_err(|failure| failure.about("--auth-file"))?;
        let position = file.line(number);
        let invalid =
            |message: &str| Failure::new(Exit::Usage, format_args!("{message} ({position})")).about("--auth-file");
        let line = line.as_bytes().trim_ascii_start();
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        if line.ends_with(b" ") || line.ends_with(b"\t") {
            return Err(invalid("the line ends with a blank: delete it, or use ZK_AUTH if the password ends with one"));
        }
        if line.windows(2).any(|pair| matches!(pair, [b' ' | b'\t', b'#'])) {
            return Err(invalid("a comment needs a line of its own; use ZK_AUTH if the password has a blank before #"));
        }
        all.push(parse_auth(line).map_err(|error| invalid(error.reason()))?);
    }
    if all.is_empty() {
        // In `get-secret | zk --auth-file -`, empty input may mean that `get-secret` has failed.
        return Err(Failure::usage(format_args!("there are no credentials in {file}")).about("--auth-file"));
    }
    Ok(all)
}

fn looks_like_credentials(path: &Path) -> bool {
    let name = path.as_os_str().as_encoded_bytes();
    name.split(|byte| b"\r\n".contains(byte)).any(|line| parse_auth(line).is_ok())
}

/// Reads a file of at most `MAX_FILE_BYTES` after decompression. Pass a `timeout` for a pipe, which
/// could block forever.
fn read(file: &Source, timeout: Option<Duration>) -> Result<Vec<u8>, Failure> {
    let source = file.clone();
    let read = move || {
        let mut text = Vec::new();
        source.open_binary()?.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut text).about(&source)?;
        if text.len() > MAX_FILE_BYTES {
            return Err(
                Failure::usage(format_args!("it is larger than the limit of {MAX_FILE_BYTES} bytes")).about(source)
            );
        }
        Ok(text)
    };
    let Some(timeout) = timeout else { return read() };
    internal::wait_for_pipe(timeout, read).map_err(|error| Failure::usage(error).about(file))?
}
