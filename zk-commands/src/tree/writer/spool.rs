//! Buffers node data until a command writes it: the first 64 MiB in memory, the rest in a temporary
//! file.

use std::{
    env,
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom, Write},
};

use bytes::Bytes;

use crate::{failure::Failure, input::file};

const MEMORY_BYTES: usize = 64 << 20;

/// The place of data in a [`Spool`].
#[derive(Clone, Copy)]
pub(super) struct Spooled {
    start: u64,
    pub(super) len: usize,
    is_in_file: bool,
}

#[derive(Default)]
pub(super) struct Spool {
    memory: Vec<u8>,
    /// Unlinked right after its creation, so that even a crash does not leave it behind.
    file: Option<File>,
}

impl Spool {
    pub(super) fn put(&mut self, data: &[u8]) -> Result<Spooled, Failure> {
        let start = self.memory.len();
        let len = data.len();
        if start + len <= MEMORY_BYTES {
            self.memory.extend_from_slice(data);
            return Ok(Spooled { start: start as u64, len, is_in_file: false });
        }
        let mut append = || {
            let file = match &mut self.file {
                Some(file) => file,
                None => {
                    let (path, file) = file::temporary("plan")?;
                    fs::remove_file(path)?;
                    self.file.insert(file)
                }
            };
            let start = file.seek(SeekFrom::End(0))?;
            file.write_all(data).map(|()| Spooled { start, len, is_in_file: true })
        };
        append().map_err(failure)
    }

    pub(super) fn get(&self, Spooled { start, len, is_in_file }: Spooled) -> Result<Bytes, Failure> {
        let Some(mut file) = self.file.as_ref().filter(|_| is_in_file) else {
            return Ok(Bytes::copy_from_slice(&self.memory[usize::try_from(start).unwrap_or(0)..][..len]));
        };
        let mut data = vec![0; len];
        let read = file.seek(SeekFrom::Start(start)).and_then(|_| file.read_exact(&mut data));
        read.map(|()| data.into()).map_err(failure)
    }
}

fn failure(error: io::Error) -> Failure {
    Failure::from(error).about(format_args!("a temporary file in {}", env::temp_dir().display()))
}
