//! The files of a real ZooKeeper server, in a temporary directory that is deleted with the server.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::config::ServerConfig;
use crate::temp_dir::private_temp_dir;

const TAIL_LINES: usize = 40;

#[derive(Debug)]
pub(crate) struct Files {
    directory: TempDir,
}

impl Files {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self { directory: private_temp_dir()? })
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn configuration(&self) -> PathBuf {
        self.directory().join("zoo.cfg")
    }

    pub(crate) fn jaas(&self) -> PathBuf {
        self.directory().join("jaas.conf")
    }

    /// Returns the path of the hosts file that maps the other members' names to proxies.
    pub(crate) fn hosts(&self) -> PathBuf {
        self.directory().join("hosts")
    }

    /// Writes the files that the server reads at its start. A running server may overwrite some of
    /// them.
    pub(crate) fn write(&self, config: &ServerConfig) -> io::Result<()> {
        let data = self.data();
        fs::create_dir_all(&data)?;
        fs::write(self.configuration(), config.zoo_cfg(&data))?;
        if let Some(id) = config.my_id() {
            fs::write(data.join("myid"), id)?;
        }
        if let Some(jaas) = config.jaas() {
            fs::write(self.jaas(), jaas)?;
        }
        if let Some(hosts) = config.hosts() {
            fs::write(self.hosts(), hosts)?;
        }
        Ok(())
    }

    pub(crate) fn remove_data(&self) -> io::Result<()> {
        fs::remove_dir_all(self.data())
    }

    /// Opens the log for appending. Returns the file and its current length.
    pub(crate) fn open_log(&self) -> io::Result<(File, u64)> {
        let log = File::options().create(true).append(true).open(self.log())?;
        let length = log.metadata()?.len();
        Ok((log, length))
    }

    pub(crate) fn log_since(&self, start: u64) -> io::Result<String> {
        let mut log = File::open(self.log())?;
        log.seek(SeekFrom::Start(start))?;
        let mut bytes = Vec::new();
        log.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Returns the last lines of the log, or the reason why it cannot be read.
    pub(crate) fn log_tail(&self) -> String {
        let log = self.log_since(0).unwrap_or_else(|error| error.to_string());
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.directory().join("data")
    }

    fn log(&self) -> PathBuf {
        self.directory().join("log")
    }
}
