//! Finds Java and ZooKeeper, and builds the command line of a server.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::{env, io};

const MAIN_CLASS: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";

/// The jars of Debian's packages: the server, a logger, and the Netty libraries that TLS needs. The
/// manifest of `zookeeper.jar` names the rest of the class path.
const DEBIAN_JARS: [&str; 5] = [
    "/usr/share/java/zookeeper.jar",
    "/usr/share/java/slf4j-simple.jar",
    "/usr/share/java/netty-codec.jar",
    "/usr/share/java/netty-resolver.jar",
    "/usr/share/java/netty-transport-native-unix-common.jar",
];

/// JVM flags that make a server small and quick to start: it answers after 0.3 s, and uses 0.37 s
/// of CPU time instead of 0.43 s.
///
/// A custom class data sharing archive would save another 0.1 s, but the harness would have to
/// create, store and delete it. `-XX:-UsePerfData` keeps killed servers from leaving a file in the
/// temporary directory.
const FLAGS: [&str; 8] = [
    "-Xmx128m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Xshare:auto",
    "-XX:-UsePerfData",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
    "-Dorg.slf4j.simpleLogger.showShortLogName=true",
];

#[derive(Clone, Debug)]
pub(crate) struct Java {
    program: PathBuf,
    class_path: OsString,
}

impl Java {
    /// Finds Java and ZooKeeper. The error says how to install them.
    pub(crate) fn find() -> io::Result<Self> {
        Ok(Self { program: program()?, class_path: class_path()? })
    }

    /// Like [`find`](Self::find), but takes ZooKeeper from `class_path` if there is one.
    pub(crate) fn find_with(class_path: Option<&OsStr>) -> io::Result<Self> {
        match class_path {
            Some(class_path) => Ok(Self { program: program()?, class_path: class_path.to_owned() }),
            None => Self::find(),
        }
    }

    /// Returns whether this is ZooKeeper 3.4 or older. An unrecognized version counts as newer.
    /// Caches the answer.
    ///
    /// # Errors
    ///
    /// Fails when Java does not start.
    pub(crate) fn is_before_3_5(&self) -> io::Result<bool> {
        static IS_BEFORE_3_5: Mutex<BTreeMap<OsString, bool>> = Mutex::new(BTreeMap::new());
        let mut by_class_path = IS_BEFORE_3_5.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = by_class_path.get(&self.class_path) {
            return Ok(*known);
        }
        let mut command = Command::new(&self.program);
        command.arg("-cp").arg(&self.class_path).args(["org.apache.zookeeper.Version", "--short"]);
        let version = String::from_utf8_lossy(&command.output()?.stdout).into_owned();
        let minor = version.trim().strip_prefix("3.").and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
        Ok(*by_class_path.entry(self.class_path.clone()).or_insert(minor.is_some_and(|minor| minor < 5)))
    }

    pub(crate) fn command<'a>(
        &self,
        system_properties: impl IntoIterator<Item = (&'a String, &'a String)>,
        config: &Path,
    ) -> Vec<OsString> {
        let mut arguments = vec![self.program.clone().into_os_string()];
        arguments.extend(FLAGS.map(OsString::from));
        arguments.extend(system_properties.into_iter().map(|(key, value)| format!("-D{key}={value}").into()));
        arguments.extend(["-cp".into(), self.class_path.clone(), MAIN_CLASS.into(), config.into()]);
        arguments
    }
}

fn program() -> io::Result<PathBuf> {
    if let Some(home) = env::var_os("JAVA_HOME") {
        let program = Path::new(&home).join("bin/java");
        return if program.is_file() {
            Ok(program)
        } else {
            Err(missing(&format!("JAVA_HOME is set, but there is no {}", program.display())))
        };
    }
    env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .map(|directory| directory.join("java"))
        .find(|program| program.is_file())
        .ok_or_else(|| missing("there is no java in PATH"))
}

fn class_path() -> io::Result<OsString> {
    if let Some(class_path) = env::var_os("ZOOKEEPER_CLASSPATH") {
        return Ok(class_path);
    }
    match DEBIAN_JARS.iter().find(|jar| !Path::new(jar).is_file()) {
        Some(jar) => Err(missing(&format!("there is no {jar}"))),
        None => Ok(DEBIAN_JARS.join(":").into()),
    }
}

fn missing(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::NotFound,
        format!(
            "cannot start ZooKeeper: {what}; run .ci/install zookeeper, or set JAVA_HOME and ZOOKEEPER_CLASSPATH to \
             where they are"
        ),
    )
}
