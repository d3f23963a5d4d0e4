//! Opens and reads files within limits of size and time.

use std::{
    fs::File,
    io::{self, ErrorKind, Read},
    path::Path,
    time::Duration,
};

use zk_proto::internal;

/// How long to wait for a named pipe to open. Opening blocks until the pipe has a writer.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens a file, which may also be a pipe or a device.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    open_within(path, OPEN_TIMEOUT)
}

fn open_within(path: &Path, timeout: Duration) -> io::Result<File> {
    if internal::is_regular(path)? {
        return File::open(path);
    }
    let path = path.to_owned();
    // `wait_for_pipe` calls `File::open` in another thread. The final `?` returns a failure of the
    // wait, and leaves the result of `File::open`.
    internal::wait_for_pipe(timeout, || File::open(path)).map_err(|error| match error.kind() {
        ErrorKind::TimedOut => {
            io::Error::other(format!("no program has opened this pipe for writing within {timeout:?}"))
        }
        _ => error,
    })?
}

/// Opens a file that must be a regular one.
pub(crate) fn open_regular(path: &Path) -> io::Result<File> {
    if !internal::is_regular(path)? {
        return Err(io::Error::other("this is not a regular file"));
    }
    File::open(path)
}

/// The maximum size of an input.
#[derive(Clone, Copy)]
pub(crate) struct Limit {
    pub(crate) bytes: usize,
    /// Ends the error message, as in "the limit is 9 bytes *for a certificate*".
    purpose: &'static str,
}

impl Limit {
    pub(crate) const fn new(bytes: usize, purpose: &'static str) -> Self {
        Self { bytes, purpose }
    }

    /// Reads to the end, and fails as soon as there is too much.
    pub(crate) fn read(self, input: impl Read) -> io::Result<Vec<u8>> {
        let mut data = Vec::new();
        // One extra byte reveals an input that exceeds the limit.
        input.take(self.bytes as u64 + 1).read_to_end(&mut data)?;
        self.check(data.len())?;
        Ok(data)
    }

    pub(crate) fn check(self, len: usize) -> io::Result<()> {
        let Self { bytes: limit, purpose } = self;
        if len > limit {
            Err(io::Error::other(format!("too large: the limit is {limit} bytes {purpose}")))
        } else {
            Ok(())
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn neither_a_pipe_without_a_writer_nor_an_endless_device_blocks() {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());

        let errors = [
            open_within(&pipe, Duration::ZERO).unwrap_err(),
            open_regular(&pipe).unwrap_err(),
            Limit::new(9, "for this").read(open(Path::new("/dev/zero")).unwrap()).unwrap_err(),
        ];

        for (error, expected) in errors.iter().zip(["for writing", "not a regular file", "the limit is 9 bytes"]) {
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
