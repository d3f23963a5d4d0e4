//! Runs the example `service` as a process, and checks that it and the Java client can use the same
//! configuration files.
//!
//! Instances of the service elect a leader, which writes to `/orders` and logs "swept the orders".

// Cargo cannot link a test against an example, so this includes its source.
#[path = "../../../../zk-tokio/examples/service.rs"]
mod example;

use std::{
    env, fs,
    io::{BufRead, BufReader, Lines},
    process::{self, Child, ChildStdout, Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError, Sender},
    thread,
    time::{Duration, Instant},
};

use zk_testing::{
    Authority,
    ensemble::{self, skip},
};

use crate::support::{Directory, child_test_command, is_child_process, run};

/// Closing takes up to 4 s, twice the `close_timeout` in `service.toml`. The other 4 s are a margin
/// for a busy machine.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(8);
/// After this time, a service is killed, so that a test fails instead of hanging.
const LIFETIME: Duration = Duration::from_mins(2);
/// Precedes the error of the example's `main` in the output.
const ERROR_PREFIX: &str = "main has failed: ";

/// Both clients must understand Java's syntax here: a Unicode escape, `:` in place of `=`, and a
/// hexadecimal number. FIPS mode is off because newer releases refuse DIGEST-MD5 in it.
const PROPERTIES: &str = "zookeeper.client.secure=true
zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty
zookeeper.ssl.keyStore.location=client.p12
zookeeper.ssl.keyStore.password=key\\u002dsecret
zookeeper.ssl.trustStore.location=trust.jks
zookeeper.ssl.trustStore.password : trust-secret
zookeeper.fips-mode=false
jute.maxbuffer=0x100000
";

const JAAS: &str = r#"Client {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    username="orders" // the account of the team
    password="sasl\"secret";
};
"#;

const DEBIAN_JARS: [&str; 5] =
    ["zookeeper", "slf4j-simple", "netty-codec", "netty-resolver", "netty-transport-native-unix-common"];

#[test]
#[ignore = "another test runs this as a process"]
fn run_example() {
    // True only if `Service::start` has launched this test binary, not under `--include-ignored`.
    if is_child_process()
        && let Err(error) = example::main()
    {
        println!("{ERROR_PREFIX}{error}");
        process::exit(1);
    }
}

#[test]
fn the_service_and_the_java_client_use_the_same_files() {
    if skip::without_server() || ["java", "keytool", "openssl"].into_iter().any(skip::without_program) {
        return;
    }
    let directory = Directory::new("service");
    let server = start_server(&directory);
    let servers = format!("localhost:{}", server.secure_address().unwrap().port());

    let mut first = Service::start("first", &directory, &servers);
    first.wait_for("connected");
    first.wait_for("swept the orders");
    let mut second = Service::start("second", &directory, &servers);
    // The Java client sees the leader's data, its SASL-only ACL and the election's nodes.
    let java = java_client(&directory, &servers, "get /orders\ngetAcl /orders\nls /orders/leader\nquit\n");
    assert!(java.contains("swept") && java.contains("'sasl,'orders") && java.contains("latch-"), "{java}");
    assert!(!java.contains("'world,'anyone"), "{java}");
    let metrics = fs::read_to_string(first.directory.path.join("service.prom")).unwrap();
    assert!(metrics.contains("# TYPE "), "{metrics}");

    first.stop().unwrap();
    second.wait_for("swept the orders");

    // Shutdown is slowest with a paused server: the service waits for the reply to its close.
    server.pause().unwrap();
    let error = second.stop().unwrap_err();
    assert!(error.contains("no server has confirmed the end of the session"), "{error}");
    // A service that has never connected stops in time too.
    server.kill().unwrap();
    let mut third = Service::start("third", &directory, &servers);
    third.wait_for("could not connect");
    third.stop().unwrap();
}

/// Writes the client's files, and starts a server that requires TLS with a certificate, and SASL.
fn start_server(directory: &Directory) -> ensemble::Server {
    let authority = Authority::new("an authority");
    let roots = directory.write("ca.pem", authority.pem());
    directory.write("client.pem", authority.issue(["orders"]).key_store());
    for line in [
        "openssl pkcs12 -export -in client.pem -out client.p12 -passout pass:key-secret",
        "keytool -importcert -noprompt -file ca.pem -keystore trust.jks -storetype JKS -storepass trust-secret",
    ] {
        let words: Vec<_> = line.split(' ').collect();
        run(Command::new(words[0]).args(&words[1..]).current_dir(&directory.path));
    }
    directory.write("client.properties", PROPERTIES);
    directory.write("jaas.conf", JAAS);
    directory.write("service.toml", include_str!("../../../../zk-tokio/examples/service.toml"));
    let identity = directory.write("server.pem", authority.issue(["localhost"]).key_store());
    let server = ensemble::Builder::new().tls(identity, roots).digest_md5([("orders", "sasl\"secret")]);
    server.required_sasl().start().unwrap()
}

/// Runs commands in ZooKeeper's own shell.
fn java_client(directory: &Directory, servers: &str, commands: &str) -> String {
    let debian = || DEBIAN_JARS.map(|jar| format!("/usr/share/java/{jar}.jar")).join(":");
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Djava.security.auth.login.config=jaas.conf"]);
    java.arg("-cp").arg(env::var("ZOOKEEPER_CLASSPATH").unwrap_or_else(|_| debian()));
    java.args(["org.apache.zookeeper.ZooKeeperMain", "-client-configuration", "client.properties", "-server", servers]);
    run(java.current_dir(&directory.path).stdin(fs::File::open(directory.write("commands", commands)).unwrap()))
}

/// A running process of the example.
struct Service {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
    directory: Directory,
    /// Dropping this ends the thread that would kill the process after `LIFETIME`.
    _watchdog: Sender<()>,
}

impl Service {
    /// Starts a service in its own copy of `files`, because it writes its metrics there.
    fn start(name: &str, files: &Directory, servers: &str) -> Self {
        let directory = Directory::new(&format!("service-{name}"));
        for file in ["service.toml", "client.properties", "jaas.conf", "client.p12", "trust.jks"] {
            fs::copy(files.path.join(file), directory.path.join(file)).unwrap();
        }
        let mut command = child_test_command("service::run_example");
        let mut child =
            command.current_dir(&directory.path).env("ZK_SERVERS", servers).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        let id = child.id();
        let (watchdog, dropped) = mpsc::channel();
        thread::spawn(move || {
            if dropped.recv_timeout(LIFETIME) == Err(RecvTimeoutError::Timeout) {
                signal(id, "-KILL");
            }
        });
        Self { child, output, directory, _watchdog: watchdog }
    }

    /// Reads the output until `text` appears, and asserts that it shows no password.
    #[track_caller]
    fn wait_for(&mut self, text: &str) {
        let mut printed = String::new();
        while !printed.contains(text) {
            let line = self.output.next().unwrap_or_else(|| panic!("the service ended without {text:?}:\n{printed}"));
            printed = printed + &line.unwrap() + "\n";
        }
        assert!(!printed.contains("secret"), "{printed}");
    }

    /// Sends SIGTERM, and asserts an exit within `SHUTDOWN_LIMIT`. Returns the result of `main`.
    #[track_caller]
    fn stop(mut self) -> Result<(), String> {
        let start = Instant::now();
        signal(self.child.id(), "-TERM");
        let status = self.child.wait().unwrap();
        println!("stopped after {:?}", start.elapsed());
        assert!(start.elapsed() < SHUTDOWN_LIMIT, "{status} after {:?}", start.elapsed());
        let error = self.output.find_map(|line| Some(line.unwrap().split_once(ERROR_PREFIX)?.1.to_owned()));
        assert_eq!(status.success(), error.is_none(), "{status}: {error:?}");
        error.map_or(Ok(()), Err)
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

fn signal(process: u32, signal: &str) {
    run(Command::new("kill").arg(signal).arg(process.to_string()));
}
