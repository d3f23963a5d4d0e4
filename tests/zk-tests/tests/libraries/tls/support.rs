//! Helpers of the TLS tests, and access to the files that `zk-proto/tests/data/stores/make` has
//! written with `keytool` and `openssl`.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process,
    sync::LazyLock,
};

use rustls::StreamOwned;
use zk_proto::tls::{KeyStore, Tls, TlsBuilder};

use self::stores::FILES;
use crate::tls::pair::{ServerProtocol, SessionAndServer, tls_server_from_pem};

// The test data of zk-proto, which that crate does not export.
#[path = "../../../../../zk-proto/tests/data/stores/mod.rs"]
mod stores;

pub(crate) const PASSWORD: &str = "swordfish-and-chips";

/// A folder to which all fixtures in `FILES` are written on first use.
static FOLDER: LazyLock<PathBuf> = LazyLock::new(|| {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("stores");
    fs::create_dir_all(&folder).unwrap();
    // Other test processes may use this folder concurrently. Write each file under a temporary name
    // and then rename it, so that they never see a partial file.
    let draft = folder.join(process::id().to_string());
    for (name, contents) in FILES.iter() {
        if !fs::read(folder.join(name)).is_ok_and(|found| found == *contents) {
            fs::write(&draft, contents).unwrap();
            fs::rename(&draft, folder.join(name)).unwrap();
        }
    }
    folder
});

pub(crate) fn fixture_path(name: &str) -> PathBuf {
    FOLDER.join(name)
}

pub(crate) fn read_fixture(name: &str) -> Vec<u8> {
    FILES[name].clone()
}

pub(crate) fn fixture_store(name: &str) -> KeyStore {
    KeyStore::file(fixture_path(name)).password(PASSWORD)
}

pub(crate) fn trusting_fixture_root() -> TlsBuilder {
    Tls::builder().roots_file(fixture_path("root.pem"))
}

/// Returns the server `zk1`, which requires a client certificate that chains to `root.pem`.
pub(crate) fn mutual_tls_server() -> ServerProtocol {
    tls_server_from_pem(&read_fixture("server.pem"), &read_fixture("server.key"), Some(read_fixture("root.pem")))
}

/// Opens a session on an in-memory server, or returns why the configuration or the connection
/// fails.
pub(crate) fn connect(host: &str, options: TlsBuilder, server: ServerProtocol) -> Result<(), String> {
    connect_with(host, &options.build().map_err(|error| error.to_string())?, server)
}

pub(crate) fn connect_with(host: &str, tls: &Tls, server: ServerProtocol) -> Result<(), String> {
    let mut pair = SessionAndServer::new(&format!("{host}:2281"), Some(tls.clone()), server);
    pair.run();
    if pair.is_connected { Ok(()) } else { Err(pair.run_to_failure()) }
}

/// A file that is removed at the end of a test.
pub(crate) struct TempFile {
    pub(crate) path: PathBuf,
}

impl TempFile {
    pub(crate) fn new(name: &str, contents: impl AsRef<[u8]>) -> Self {
        let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("tls-{}-{name}", process::id()));
        let file = Self { path };
        file.write(contents);
        file
    }

    pub(crate) fn write(&self, contents: impl AsRef<[u8]>) {
        fs::write(&self.path, contents).unwrap();
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        _ = fs::remove_file(&self.path);
    }
}

#[track_caller]
pub(crate) fn assert_fails(result: Result<(), String>, expected: &str) {
    assert!(result.as_ref().is_err_and(|message| message.contains(expected)), "{result:?} lacks {expected:?}");
}

/// Asserts that a real server answers over TLS. `host` is the name to verify, and is not dialled.
pub(crate) fn assert_served(server: &zk_testing::ensemble::Server, host: &str, options: &TlsBuilder) {
    let connection = options.clone().build().unwrap().connection(&host.parse().unwrap()).unwrap();
    let mut stream = StreamOwned::new(connection, TcpStream::connect(server.secure_address().unwrap()).unwrap());
    // The answer to the four-letter command `srvr` begins with the 17 bytes asserted below.
    let mut answer = [0; 17];
    let outcome = stream.write_all(b"srvr").and_then(|()| stream.read_exact(&mut answer));
    assert_eq!(&answer, b"Zookeeper version", "{host}, {options:?}: {outcome:?}");
}
