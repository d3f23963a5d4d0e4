//! A single ZooKeeper server, which tests can stop, pause and restart.

use std::{
    ffi::OsStr,
    fmt, io,
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use super::{
    builder::Builder,
    launch::{config::ServerConfig, files::Files, java::Java, ports::loopback, process::Process},
    mode::{Mode, ModeReply},
    wire,
};

/// How long a server may take from its start to its first answer, on a very slow machine.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a server may take to end when it is asked to.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the answer to a request such as `four_letter` or `mode`.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the first attempts to reach a server wait for an answer. A server that is asked while
/// it starts may leave the connection open and never answer.
const INITIAL_PROBE_TIMEOUT: Duration = Duration::from_millis(100);
const MAX_PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// A ZooKeeper server in a child process, alone or in an [`Ensemble`](super::Ensemble).
///
/// It keeps its ports, its configuration and, unless [`wipe`](Self::wipe) is called, its data while
/// it is down. Dropping it kills the process and removes the directory; if that happens in a panic,
/// the end of the log is printed.
pub struct Server {
    java: Mutex<Java>,
    config: ServerConfig,
    run: Mutex<Option<Run>>,
    files: Files,
}

/// One run of the server, from its start until `stop` or `kill`. The process may be paused, or may
/// have crashed.
struct Run {
    process: Process,
    /// The length of the log when this run began.
    log_start: u64,
}

impl Server {
    /// Starts a single server with the [default settings](Builder) and waits until it serves.
    ///
    /// # Errors
    ///
    /// Fails as [`Builder::start`] does.
    pub fn start() -> io::Result<Self> {
        Builder::new().start()
    }

    /// Creates the server's files, but does not start it.
    pub(super) fn new(java: &Java, config: ServerConfig) -> io::Result<Self> {
        let files = Files::new()?;
        files.write(&config)?;
        Ok(Self { java: Mutex::new(java.clone()), config, run: Mutex::new(None), files })
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        loopback(self.port())
    }

    /// Returns [`address`](Self::address) as a connect string.
    pub fn connect_string(&self) -> String {
        self.address().to_string()
    }

    /// Returns the port for clients.
    pub fn port(&self) -> u16 {
        self.config.client_port()
    }

    /// Returns the address for TLS clients, if the server has one.
    pub fn secure_address(&self) -> Option<SocketAddr> {
        self.config.secure_port().map(loopback)
    }

    /// Returns the server's `dataDir`, which is deleted with this value. Its transaction logs and
    /// snapshots are in `version-2` there.
    pub fn data_directory(&self) -> PathBuf {
        self.files.data()
    }

    /// Returns the id of the process, unless the server was stopped or killed.
    pub fn process_id(&self) -> Option<u32> {
        self.current_run().as_ref().map(|run| run.process.id())
    }

    /// Asks the server to end, as an administrator would, and waits until it has.
    ///
    /// # Errors
    ///
    /// Fails when the server is not running.
    pub fn stop(&self) -> io::Result<()> {
        self.end_process(|process| process.stop(STOP_TIMEOUT))
    }

    /// Kills the server as a crash would, and waits until it is gone.
    ///
    /// # Errors
    ///
    /// Fails when the server is not running.
    pub fn kill(&self) -> io::Result<()> {
        self.end_process(Process::kill)
    }

    /// Suspends the server's process. Its connections stay open and silent.
    ///
    /// # Errors
    ///
    /// Fails when the server is not running.
    pub fn pause(&self) -> io::Result<()> {
        self.with_process(Process::pause)
    }

    /// Resumes a paused server.
    ///
    /// # Errors
    ///
    /// Fails when the server is not running.
    pub fn resume(&self) -> io::Result<()> {
        self.with_process(Process::resume)
    }

    /// Restarts a server that was stopped or killed or has crashed, on the same ports and with
    /// its data.
    ///
    /// When this returns, a standalone server is ready for clients. An ensemble member is
    /// listening, but serves clients only once there is a quorum; see
    /// [`wait_ready`](Self::wait_ready).
    ///
    /// # Errors
    ///
    /// Fails when the server is running, or does not answer in time. The error contains the end of
    /// its log. A server that does not answer in time is killed.
    pub fn start_again(&self) -> io::Result<()> {
        self.launch()?;
        let is_up = |answer: &ModeReply| match answer {
            ModeReply::Nothing(_) => false,
            // A member cannot serve before there is a quorum, so any answer is enough.
            ModeReply::NotServing => !self.config.is_standalone(),
            ModeReply::Serving(_) => true,
        };
        self.wait_until(START_TIMEOUT, "come up", is_up).map_err(|error| {
            let error = self.detect_port_conflict(error);
            // Dropping the run kills the process.
            *self.current_run() = None;
            error
        })
    }

    /// Sets the class path for the next start, as [`Builder::class_path`] does for the first. The
    /// configuration stays as it was written for the first release. Later releases accept that of
    /// 3.4, but 3.4 does not accept theirs.
    ///
    /// # Errors
    ///
    /// Fails when Java or ZooKeeper is not installed.
    #[doc(hidden)]
    pub fn set_class_path(&self, class_path: Option<&OsStr>) -> io::Result<()> {
        *self.java() = Java::find_with(class_path)?;
        Ok(())
    }

    /// Deletes all data of a server that was stopped or killed.
    ///
    /// # Errors
    ///
    /// Fails when the server is running.
    pub fn wipe(&self) -> io::Result<()> {
        if self.current_run().is_some() {
            return Err(self.error_with_log(io::ErrorKind::Other, "is running and needs its data"));
        }
        self.files.remove_data()?;
        self.files.write(&self.config)
    }

    /// Waits until the server serves clients, even if it is read-only.
    ///
    /// # Errors
    ///
    /// Fails when `time_limit` passes or the process exits. The error contains the end of the log.
    pub fn wait_ready(&self, time_limit: Duration) -> io::Result<()> {
        self.wait_until(time_limit, "serve", |answer| matches!(answer, ModeReply::Serving(_)))
    }

    /// Waits until the server serves clients in this mode.
    ///
    /// # Errors
    ///
    /// Fails when `time_limit` passes or the process exits. The error contains the end of the log.
    pub fn wait_mode(&self, wanted: Mode, time_limit: Duration) -> io::Result<()> {
        self.wait_until(time_limit, &format!("serve as {wanted}"), |answer| match answer {
            ModeReply::Serving(mode) => *mode == wanted,
            ModeReply::Nothing(_) | ModeReply::NotServing => false,
        })
    }

    /// Returns the mode in which the server serves clients, or `None` if it answers that it does
    /// not.
    ///
    /// # Errors
    ///
    /// Fails when the server does not answer.
    pub fn mode(&self) -> io::Result<Option<Mode>> {
        match self.query_mode(ANSWER_TIMEOUT) {
            ModeReply::Nothing(error) => Err(error),
            ModeReply::NotServing => Ok(None),
            ModeReply::Serving(mode) => Ok(Some(mode)),
        }
    }

    /// Sends a four-letter word, such as `mntr`, and returns the answer.
    ///
    /// # Errors
    ///
    /// Fails when the server cannot be reached or does not answer.
    pub fn four_letter(&self, word: &str) -> io::Result<String> {
        wire::four_letter(self.address(), word, ANSWER_TIMEOUT)
    }

    /// Returns what the server has logged since its first start.
    ///
    /// # Errors
    ///
    /// Fails when the log cannot be read.
    pub fn log(&self) -> io::Result<String> {
        self.files.log_since(0)
    }

    /// Starts the process, and does not wait until it serves.
    pub(super) fn launch(&self) -> io::Result<()> {
        let mut run = self.current_run();
        let is_alive = match run.as_mut() {
            Some(run) => run.process.exit_status()?.is_none(),
            None => false,
        };
        if is_alive {
            return Err(self.error_with_log(io::ErrorKind::Other, "is running already"));
        }
        let (log, log_start) = self.files.open_log()?;
        let system_properties = self.config.system_properties(&self.files.jaas(), &self.files.hosts());
        let command = self.java().command(&system_properties, &self.files.configuration());
        let process = Process::start(&command, self.config.env(), self.files.directory(), &log)?;
        *run = Some(Run { process, log_start });
        Ok(())
    }

    /// Returns whether this is a member of an ensemble of ZooKeeper 3.4 or older.
    pub(super) fn is_before_3_5(&self) -> bool {
        self.config.is_before_3_5()
    }

    /// Returns whether the server was started, and neither stopped nor paused since.
    pub(super) fn is_running(&self) -> bool {
        self.current_run().as_ref().is_some_and(|run| !run.process.is_paused())
    }

    /// Fails if the server was stopped, or if its process has exited by itself. Unlike
    /// `is_running`, this accepts a paused server.
    pub(super) fn check_process_alive(&self) -> io::Result<()> {
        let status = match self.current_run().as_mut() {
            Some(run) => run.process.exit_status()?,
            None => return Err(self.error_with_log(io::ErrorKind::NotConnected, "is not running")),
        };
        match status {
            Some(status) => Err(self.error_with_log(io::ErrorKind::Other, &format!("ended with {status}"))),
            None => Ok(()),
        }
    }

    /// Returns the error of a failed start. Its kind is `AddrInUse` if the log shows that a port
    /// was taken.
    pub(super) fn detect_port_conflict(&self, error: io::Error) -> io::Error {
        let log_start = self.current_run().as_ref().map_or(0, |run| run.log_start);
        let log = self.files.log_since(log_start).unwrap_or_default();
        if log.contains("Address already in use") { io::Error::new(io::ErrorKind::AddrInUse, error) } else { error }
    }

    /// Asks for the mode with `srvr`. `time_limit` applies separately to connecting, writing and
    /// reading.
    pub(super) fn query_mode(&self, time_limit: Duration) -> ModeReply {
        let answer = match wire::four_letter(self.address(), "srvr", time_limit) {
            Ok(text) => ModeReply::parse(&text),
            Err(error) => ModeReply::Nothing(error),
        };
        // The TLS port opens later than the plain one. Until then, the server counts as not
        // serving.
        match (answer, self.secure_address()) {
            (ModeReply::Serving(_), Some(secure)) if TcpStream::connect(secure).is_err() => ModeReply::NotServing,
            (answer, _) => answer,
        }
    }

    pub(super) fn error_with_log(&self, kind: io::ErrorKind, what: &str) -> io::Error {
        io::Error::new(
            kind,
            format!("ZooKeeper server {} {what}; its log ends with:\n{}", self.address(), self.files.log_tail()),
        )
    }

    /// Polls the mode until `is_met` accepts it. `what` completes the error message "did not …".
    fn wait_until(&self, time_limit: Duration, what: &str, is_met: impl Fn(&ModeReply) -> bool) -> io::Result<()> {
        let deadline = Instant::now() + time_limit;
        let mut probe_timeout = INITIAL_PROBE_TIMEOUT;
        loop {
            self.check_process_alive()?;
            let answer = self.query_mode(probe_timeout);
            if is_met(&answer) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let what = format!("did not {what} in {time_limit:?}, the last answer being {answer:?}");
                return Err(self.error_with_log(io::ErrorKind::TimedOut, &what));
            }
            if answer.is_timeout() {
                probe_timeout = (probe_timeout * 2).min(MAX_PROBE_TIMEOUT);
            }
            thread::sleep(PROBE_INTERVAL);
        }
    }

    fn with_process(&self, act: impl FnOnce(&mut Process) -> io::Result<()>) -> io::Result<()> {
        match self.current_run().as_mut() {
            Some(run) => act(&mut run.process),
            None => Err(self.error_with_log(io::ErrorKind::NotConnected, "is not running")),
        }
    }

    fn end_process(&self, act: impl FnOnce(Process) -> io::Result<()>) -> io::Result<()> {
        match self.current_run().take() {
            Some(run) => act(run.process),
            None => Err(self.error_with_log(io::ErrorKind::NotConnected, "is not running")),
        }
    }

    fn java(&self) -> MutexGuard<'_, Java> {
        self.java.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn current_run(&self) -> MutexGuard<'_, Option<Run>> {
        self.run.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("the log of ZooKeeper server {} ends with:\n{}", self.address(), self.files.log_tail());
        }
        // The process must end before its directory is removed, because it still writes there.
        *self.current_run() = None;
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("address", &self.address())
            .field("process_id", &self.process_id())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::ensemble::{launch::config::Role, skip};

    #[test]
    fn only_a_taken_port_fails_with_addr_in_use() {
        if skip::without_server() {
            return;
        }
        let taken = TcpListener::bind(loopback(0)).unwrap();
        let client_port = taken.local_addr().unwrap().port();
        let start = |builder: &Builder| {
            let config = ServerConfig::new(builder, Role::Standalone { client_port }).unwrap();
            let server = Server::new(&Java::find().unwrap(), config).unwrap();
            let error = server.start_again().unwrap_err();
            assert_eq!(server.process_id(), None);
            error
        };

        assert_eq!(start(&Builder::new()).kind(), io::ErrorKind::AddrInUse);
        // With an invalid setting, the server exits before it tries the port.
        let error = start(&Builder::new().property("tickTime", "soon"));
        assert_eq!(error.kind(), io::ErrorKind::Other);
        assert!(error.to_string().contains("NumberFormatException"), "{error}");
    }
}
