//! Starts the processes that use the other libraries, Curator and kazoo.

use std::{
    collections::hash_map::DefaultHasher,
    fs,
    hash::{Hash, Hasher},
    path::{Path, PathBuf},
    process::{self, Command},
    sync::{Arc, OnceLock},
};

use super::peer::Process;
use crate::foreign::script::{python, require};

/// Jars from Debian's and Ubuntu's packages. Their manifests pull in most of the other jars.
const JARS: [&str; 3] = [
    "/usr/share/java/curator-x-discovery.jar",
    "/usr/share/java/curator-recipes.jar",
    "/usr/share/java/slf4j-simple.jar",
];

/// With these options, the JVM starts in half a second.
const JVM_FLAGS: [&str; 6] = [
    "-Xmx128m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Xshare:auto",
    "-XX:-UsePerfData",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Library {
    Curator,
    Kazoo,
}

impl Library {
    pub(crate) const ALL: [Self; 2] = [Self::Curator, Self::Kazoo];

    /// Starts a process that uses this library.
    pub(crate) fn start(self) -> Arc<Process> {
        match self {
            Self::Curator => {
                let class_path = format!("{}:{}", curator_classes().display(), class_path());
                Process::start(Command::new("java").args(JVM_FLAGS).args(["-cp", &class_path, "Peer"]))
            }
            // `-B` keeps Python from writing bytecode next to the sources, and `-u` unbuffers its
            // output.
            Self::Kazoo => Process::start(python().args(["-B", "-u", "-X", "utf8"]).arg(script_path("kazoo/peer.py"))),
        }
    }

    /// Returns the process that all tests share. The first call starts it.
    pub(crate) fn shared(self) -> &'static Arc<Process> {
        static SHARED: [OnceLock<Arc<Process>>; 2] = [const { OnceLock::new() }; 2];
        SHARED[self as usize].get_or_init(|| self.start())
    }
}

fn script_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/libraries/peers/scripts").join(name)
}

/// Returns the class path of Curator. Panics if a jar is not installed.
fn class_path() -> String {
    JARS.iter().for_each(|jar| require(jar.as_ref()));
    JARS.join(":")
}

/// Returns the folder of the compiled Java classes. Compiles them first if a source has changed,
/// which other test processes may be doing too.
fn curator_classes() -> &'static Path {
    static CLASSES: OnceLock<PathBuf> = OnceLock::new();
    CLASSES.get_or_init(|| {
        let entries = fs::read_dir(script_path("curator")).expect("the sources are there");
        let mut sources: Vec<_> = entries.map(|entry| entry.expect("the sources can be listed").path()).collect();
        sources.sort();
        let mut hasher = DefaultHasher::new();
        for source in &sources {
            fs::read(source).expect("the sources can be read").hash(&mut hasher);
        }
        let classes = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("curator-peer-{:016x}", hasher.finish()));
        if !classes.exists() {
            compile(&sources, &classes);
        }
        classes
    })
}

/// Compiles into a folder of this process and then renames it to `classes`, so that other test
/// processes never see a partial result.
fn compile(sources: &[PathBuf], classes: &Path) {
    let staging = classes.with_extension(process::id().to_string());
    let mut compiler = Command::new("javac");
    compiler.args(["-nowarn", "-proc:none", "-cp", &class_path(), "-d"]).arg(&staging).args(sources);
    let compiled = compiler.output().expect("javac is there: run .ci/install foreign");
    let reported = String::from_utf8_lossy(&compiled.stderr);
    assert!(compiled.status.success(), "the peer does not compile: run .ci/install foreign?\n{reported}");
    match fs::rename(&staging, classes) {
        Ok(()) => {}
        // Another process was faster.
        Err(_) if classes.exists() => fs::remove_dir_all(&staging).expect("the staging folder can be removed"),
        Err(error) => panic!("{} cannot be made: {error}", classes.display()),
    }
}
