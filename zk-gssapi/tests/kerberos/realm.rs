//! Starts the KDC and the ZooKeeper servers that all scenarios share, and runs each scenario in a
//! child process. Also has helpers that make the KDC unreachable for one scenario.

use std::{
    env, fs,
    net::{SocketAddr, TcpListener, TcpStream, UdpSocket},
    path::{Path, PathBuf},
    process::Command,
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use zk_testing::ensemble::{Builder, Kdc, Server};

/// Users whose tickets last an hour.
const USERS: [&str; 2] = ["bob", "ann"];
const SHORT_LIVED_USER: &str = "short";
/// A user whose tickets last a minute.
const ONE_MINUTE_USER: &str = "minute";
/// Like `ONE_MINUTE_USER`, but alone in its keytab, which [`Realm::fill_default_keytab`] installs.
const OWN_KEYTAB_USER: &str = "keyed";
/// The principal of the ZooKeeper server.
pub(crate) const SERVICE: &str = "zookeeper/localhost";
/// A principal that the KDC knows, but that no server uses.
const OTHER_SERVICE: &str = "zookeeper/elsewhere";

const DEFAULT_CACHE: &str = "users-cache";
const DEFAULT_KEYTAB: &str = "default-keytab";

pub(crate) const HOUR: Duration = Duration::from_hours(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
/// The lifetime of the tickets of `short`.
pub(crate) const SHORT_LIFETIME: Duration = Duration::from_secs(4);

/// The source of a scenario's tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tickets {
    /// A separate ticket cache, which is empty until the scenario fills it.
    EmptyCache,
    /// The shared [`Realm::keytab`], which `KRB5_CLIENT_KTNAME` makes the default. The ticket cache
    /// is empty.
    DefaultKeytab,
    /// The files that the scenario names. `KRB5CCNAME` and `KRB5_CLIENT_KTNAME` are unset. The
    /// scenario's `krb5.conf` puts the default cache and keytab into the scenario's directory.
    NamedByScenario,
}

/// The environment of a scenario's process.
pub(crate) struct Realm {
    /// The runtime under test: "tokio", "async-std" or "blocking".
    pub(crate) adapter: String,
    pub(crate) scenario: String,
    /// The address of the server that requires Kerberos.
    pub(crate) servers: String,
    /// The address of a server without SASL.
    pub(crate) without_sasl: String,
    /// The keys of all users but `OWN_KEYTAB_USER`. Bob's key comes first, so a login without a
    /// principal authenticates as Bob.
    pub(crate) keytab: PathBuf,
    pub(crate) directory: PathBuf,
}

impl Realm {
    pub(crate) fn from_env() -> Self {
        let value = |name| env::var(name).unwrap_or_else(|_| panic!("the variable {name} is not set"));
        Self {
            adapter: value("ZK_GSSAPI_ADAPTER"),
            scenario: value("ZK_GSSAPI_SCENARIO"),
            servers: value("ZK_GSSAPI_SERVERS"),
            without_sasl: value("ZK_GSSAPI_WITHOUT_SASL"),
            keytab: value("ZK_GSSAPI_KEYTAB").into(),
            directory: value("ZK_GSSAPI_DIRECTORY").into(),
        }
    }

    /// Fills the default ticket cache.
    pub(crate) fn kinit(&self, user: &str) {
        self.kinit_into(user, &self.default_cache());
    }

    pub(crate) fn kinit_into(&self, user: &str, cache: &Path) {
        let status =
            Command::new("kinit").arg("-kt").arg(&self.keytab).arg("-c").arg(cache).arg(user).status().unwrap();
        assert!(status.success(), "kinit {user}");
    }

    /// Creates the scenario's default keytab, with only the key of `OWN_KEYTAB_USER`.
    pub(crate) fn fill_default_keytab(&self) {
        fs::copy(self.keytab.with_file_name("keyed.keytab"), self.directory.join(DEFAULT_KEYTAB)).unwrap();
    }

    pub(crate) fn default_cache(&self) -> PathBuf {
        self.directory.join(DEFAULT_CACHE)
    }
}

/// A port that refuses TCP and UDP, and that no other process can take.
pub(crate) struct ClosedPort {
    /// Holds the UDP port. It is connected to itself, so datagrams from other senders are refused.
    udp: UdpSocket,
    /// Holds the TCP port as the local end of an outgoing connection, so nothing listens on it.
    _tcp: (TcpStream, TcpListener),
}

impl ClosedPort {
    pub(crate) fn new() -> Self {
        loop {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let address = stream.local_addr().unwrap();
            // Try another port if this one is taken for UDP.
            let Ok(udp) = UdpSocket::bind(address) else { continue };
            udp.connect(address).unwrap();
            return Self { udp, _tcp: (stream, listener) };
        }
    }

    /// Makes this port the KDC in a `krb5.conf`, and returns the file's previous text.
    pub(crate) fn set_as_kdc_in(&self, configuration: &Path) -> String {
        replace_kdc(configuration, self.udp.local_addr().unwrap())
    }
}

/// Makes an address the KDC in a `krb5.conf`, and returns the file's previous text.
pub(crate) fn replace_kdc(configuration: &Path, address: SocketAddr) -> String {
    let before = fs::read_to_string(configuration).unwrap();
    let new = format!("  kdc = {address}");
    let lines: Vec<_> = before.lines().map(|line| if line.contains(" kdc = ") { &new } else { line }).collect();
    fs::write(configuration, lines.join("\n")).unwrap();
    before
}

/// The servers that all scenarios share.
struct Shared {
    kdc: Kdc,
    server: Server,
    plain: Server,
    keytab: PathBuf,
}

fn shared() -> &'static Shared {
    static SHARED: OnceLock<Shared> = OnceLock::new();
    SHARED.get_or_init(|| {
        let kdc = Kdc::start().unwrap();
        USERS.into_iter().chain([SERVICE, OTHER_SERVICE]).for_each(|principal| kdc.add(principal, HOUR).unwrap());
        kdc.add(SHORT_LIVED_USER, SHORT_LIFETIME).unwrap();
        kdc.add(ONE_MINUTE_USER, MINUTE).unwrap();
        kdc.add(OWN_KEYTAB_USER, MINUTE).unwrap();
        kdc.keytab("keyed.keytab", &[OWN_KEYTAB_USER]).unwrap();
        let server_keys = kdc.keytab("server.keytab", &[SERVICE]).unwrap();
        let keytab = kdc.keytab("client.keytab", &[USERS[0], USERS[1], SHORT_LIVED_USER, ONE_MINUTE_USER]).unwrap();
        let server = Builder::new().kerberos(&kdc, SERVICE, &server_keys).required_sasl().start().unwrap();
        Shared { kdc, server, plain: Server::start().unwrap(), keytab }
    })
}

/// Runs a scenario in a separate process.
pub(crate) fn run(adapter: &str, scenario: &str, tickets: Tickets) {
    static SCENARIOS: AtomicU32 = AtomicU32::new(0);
    let Shared { kdc, server, plain, keytab } = shared();
    let directory = kdc.directory().join(format!("scenario-{}", SCENARIOS.fetch_add(1, Ordering::Relaxed)));
    fs::create_dir(&directory).unwrap();
    let cache = directory.join(DEFAULT_CACHE);
    let configuration = directory.join("krb5.conf");
    fs::copy(kdc.configuration(), &configuration).unwrap();
    let client_keytab = if tickets == Tickets::DefaultKeytab { keytab.clone() } else { directory.join(DEFAULT_KEYTAB) };
    let mut command = Command::new(env::current_exe().unwrap());
    command
        .args(["--ignored", "--exact", "--nocapture", "--test-threads=1", "run_scenario_from_env"])
        .env("KRB5_CONFIG", &configuration)
        .env("KRB5CCNAME", format!("FILE:{}", cache.display()))
        .env("KRB5_CLIENT_KTNAME", format!("FILE:{}", client_keytab.display()))
        .env("ZK_GSSAPI_ADAPTER", adapter)
        .env("ZK_GSSAPI_SCENARIO", scenario)
        .env("ZK_GSSAPI_SERVERS", format!("localhost:{}", server.port()))
        .env("ZK_GSSAPI_WITHOUT_SASL", format!("localhost:{}", plain.port()))
        .env("ZK_GSSAPI_KEYTAB", keytab)
        .env("ZK_GSSAPI_DIRECTORY", &directory);
    if tickets == Tickets::NamedByScenario {
        let cache = cache.display();
        let keytab = client_keytab.display();
        let defaults =
            format!("[libdefaults]\n default_ccache_name = {cache}\n default_client_keytab_name = {keytab}\n");
        fs::write(&configuration, defaults + &fs::read_to_string(&configuration).unwrap()).unwrap();
        command.env_remove("KRB5CCNAME").env_remove("KRB5_CLIENT_KTNAME");
    }
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    // The child would also succeed if the name matched no test.
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}
