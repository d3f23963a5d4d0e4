//! Buffers node data until a command writes it: the first 64 MiB in memory, the rest in a temporary
//! file.
//!
//! A plan collects all nodes before the first write, and their data may not fit in memory.

use std::{
    env,
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
};

use bytes::Bytes;

use crate::failure::Failure;

const MEMORY_BYTES: usize = 64 << 20;

/// The place of data in a [`Spool`].
#[derive(Clone, Copy)]
pub(super) struct Spooled {
    start: Offset,
    pub(super) len: usize,
}

#[derive(Clone, Copy)]
enum Offset {
    Memory(usize),
    File(u64),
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
            return Ok(Spooled { start: Offset::Memory(start), len });
        }
        let file_offset = self.append_to_file(data).map_err(failure)?;
        Ok(Spooled { start: Offset::File(file_offset), len })
    }

    /// Returns the offset at which `data` was written.
    fn append_to_file(&mut self, data: &[u8]) -> io::Result<u64> {
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(tempfile::tempfile()?),
        };
        let start = file.seek(SeekFrom::End(0))?;
        file.write_all(data)?;
        Ok(start)
    }

    pub(super) fn get(&self, Spooled { start, len }: Spooled) -> Result<Bytes, Failure> {
        match start {
            Offset::Memory(start) => Ok(Bytes::copy_from_slice(&self.memory[start..start + len])),
            Offset::File(start) => {
                let file = self.file.as_ref().expect("`put` has created the file");
                read_at(file, start, len).map_err(failure)
            }
        }
    }
}

fn read_at(mut file: &File, start: u64, len: usize) -> io::Result<Bytes> {
    let mut data = vec![0; len];
    file.seek(SeekFrom::Start(start))?;
    file.read_exact(&mut data)?;
    Ok(data.into())
}

fn failure(error: io::Error) -> Failure {
    Failure::from(error).about(format_args!("a temporary file in {}", env::temp_dir().display()))
}
