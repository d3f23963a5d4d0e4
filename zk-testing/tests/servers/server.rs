//! Tests of a single real [`Server`]: its settings, its faults, and that it exits with the process
//! that started it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use zk_testing::ensemble::{Builder, Mode, Server, shared, skip};

const TIME_LIMIT: Duration = Duration::from_secs(30);

#[test]
fn data_survives_a_kill_and_a_stop_but_not_a_wipe() -> io::Result<()> {
    if skip::without_server() {
        return Ok(());
    }
    let server = Server::start()?;
    assert_eq!(server.mode()?, Some(Mode::Standalone));
    assert!(server.start_again().is_err() && server.wipe().is_err(), "both must fail on a running server");
    server.create_node("/a/b/c")?;

    server.kill()?;
    assert!(
        server.four_letter("ruok").is_err() && server.wait_ready(Duration::from_secs(1)).is_err(),
        "each must fail on a killed server"
    );
    assert!(
        server.stop().is_err() && server.kill().is_err() && server.pause().is_err(),
        "each must fail on a killed server"
    );
    server.start_again()?;
    assert!(server.node_exists("/a/b/c")?, "after a kill");

    server.pause()?;
    server.stop()?;
    assert_eq!(server.process_id(), None, "a paused server stops too");
    server.start_again()?;
    assert!(server.node_exists("/a/b/c")?, "after a stop");

    server.stop()?;
    server.wipe()?;
    server.start_again()?;
    assert!(!server.node_exists("/a")?, "after a wipe");
    Ok(())
}

#[test]
fn a_paused_server_is_silent_until_it_is_resumed() -> io::Result<()> {
    if skip::without_server() {
        return Ok(());
    }
    let server = Server::start()?;
    server.pause()?;

    // `pause` sends `SIGSTOP`. The kernel still accepts the connection and buffers the command.
    let mut stream = TcpStream::connect(server.address())?;
    stream.set_read_timeout(Some(Duration::from_millis(300)))?;
    stream.write_all(b"ruok")?;
    assert!(stream.read(&mut [0]).is_err(), "a paused server must not answer");

    server.resume()?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    assert_eq!(answer, "imok");
    Ok(())
}

#[test]
fn settings_reach_the_server() -> io::Result<()> {
    if skip::without_server() {
        return Ok(());
    }
    let server = Builder::new()
        .tick_time(Duration::from_millis(250))
        .min_session_timeout(Duration::from_millis(700))
        .max_session_timeout(Duration::from_secs(7))
        .property("maxClientCnxns", "17")
        .system_property("user.name", "somebody")
        .env("JAVA_TOOL_OPTIONS", "-Duser.home=/somewhere")
        .four_letter_words("conf,envi")
        .jaas("Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=\"secret\"; };")
        .start()?;

    let text = server.four_letter("conf")? + &server.four_letter("envi")?;
    for line in [
        "tickTime=250",
        "minSessionTimeout=700",
        "maxSessionTimeout=7000",
        "maxClientCnxns=17",
        "user.name=somebody",
        "user.home=/somewhere",
    ] {
        assert!(text.lines().any(|other| other == line), "{line} in {text}");
    }
    assert!(server.four_letter("ruok")?.contains("not in the whitelist"));
    // This log line shows that the server has loaded the JAAS configuration.
    assert!(server.log()?.contains("successfully logged in"), "{}", server.log()?);
    Ok(())
}

#[test]
fn the_shared_server_gives_each_test_its_own_chroot() -> io::Result<()> {
    if skip::without_server() {
        return Ok(());
    }
    let one = shared().chroot("test")?;
    let other = shared().chroot("test")?;

    assert_ne!(one, other);
    assert!(shared().node_exists(&one)?);
    assert!(shared().node_exists(&other)?);
    assert!(!shared().node_exists("/test-of-another")?);
    Ok(())
}

#[test]
fn an_error_names_the_script_that_installs_zookeeper() -> io::Result<()> {
    // Runs a test that needs a server in a child process, where Java cannot be found.
    let output = Command::new(std::env::current_exe()?)
        .args(["--ignored", "--exact", "--nocapture", "server::a_process_with_a_shared_server"])
        .env("JAVA_HOME", "/nowhere")
        .output()?;
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));

    assert!(!output.status.success());
    assert!(text.contains("run .ci/install zookeeper"), "{text}");
    Ok(())
}

/// A killed test process runs no destructor. The watchdog process that starts with each server must
/// then kill the server and remove its files.
#[test]
fn a_server_ends_when_the_test_process_is_killed() -> io::Result<()> {
    if skip::without_server() {
        return Ok(());
    }
    let mut owner = ServerOwner::new("wait")?;
    assert!(owner.is_listening(), "before the kill");

    owner.child.kill()?;
    owner.child.wait()?;

    owner.wait_until_gone();
    Ok(())
}

/// The shared server lives in a static, which Rust never drops. So even after a normal exit, the
/// server's watchdog process has to clean up.
#[test]
fn the_shared_server_ends_when_the_test_process_exits() -> io::Result<()> {
    if skip::without_server() {
        return Ok(());
    }
    let mut owner = ServerOwner::new("end")?;

    assert!(owner.child.wait()?.success());

    owner.wait_until_gone();
    Ok(())
}

#[test]
#[ignore = "other tests run it as a child process"]
fn a_process_with_a_shared_server() {
    let server = shared();
    // The parent looks for a line that begins with "server". The newline ends any line that the
    // test harness has begun.
    println!("\nserver {} {}", server.process_id().expect("it runs"), server.address());
    if std::env::var("ZK_TESTING_THEN").is_ok_and(|then| then == "wait") {
        thread::sleep(Duration::from_mins(10));
    }
}

/// A process, and the server that it started.
struct ServerOwner {
    child: Child,
    /// Stays open, because the process writes more before it ends.
    _stdout: BufReader<ChildStdout>,
    /// The server's directory in `/proc`.
    proc_dir: PathBuf,
    address: SocketAddr,
    temp_dir: PathBuf,
}

impl ServerOwner {
    /// Runs `a_process_with_a_shared_server` in a child process. If `then` is "wait", the child
    /// sleeps after starting its server; otherwise it exits.
    fn new(then: &str) -> io::Result<Self> {
        let temp_dir = std::env::temp_dir().join(format!("zk-testing-{}-{then}", std::process::id()));
        std::fs::create_dir(&temp_dir)?;
        let mut child = Command::new(std::env::current_exe()?)
            .args(["--ignored", "--exact", "--nocapture", "server::a_process_with_a_shared_server"])
            .env("ZK_TESTING_THEN", then)
            .env("TMPDIR", &temp_dir)
            .stdout(Stdio::piped())
            .spawn()?;
        let mut stdout = BufReader::new(child.stdout.take().expect("it is piped"));
        let line = stdout
            .by_ref()
            .lines()
            .map_while(Result::ok)
            .find_map(|line| line.strip_prefix("server ").map(str::to_owned))
            .expect("the process prints its server's id and address");
        let (process_id, address) = line.split_once(' ').expect("two words");
        let proc_dir = Path::new("/proc").join(process_id);
        let address = address.parse().map_err(io::Error::other)?;
        Ok(Self { child, _stdout: stdout, proc_dir, address, temp_dir })
    }

    fn is_listening(&self) -> bool {
        TcpStream::connect(self.address).is_ok()
    }

    /// Returns whether the server's process exists, and is not a zombie (state `Z`).
    fn is_running(&self) -> bool {
        std::fs::read_to_string(self.proc_dir.join("stat")).is_ok_and(|stat| !stat.contains(") Z "))
    }

    fn is_clean(&self) -> bool {
        std::fs::read_dir(&self.temp_dir).is_ok_and(|mut entries| entries.next().is_none())
    }

    fn wait_until_gone(&self) {
        let deadline = Instant::now() + TIME_LIMIT;
        while self.is_listening() || self.is_running() || !self.is_clean() {
            assert!(Instant::now() < deadline, "the server at {} is still there", self.address);
            thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for ServerOwner {
    fn drop(&mut self) {
        // Leaves no process behind when an assertion fails.
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.temp_dir);
    }
}
