//! Finds the client programs, and builds those in C and Java.
//!
//! A program's command is its path and its first arguments. An error says why it cannot run here.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

/// The libraries that Curator needs beside ZooKeeper's own client.
pub(crate) const CURATOR_JARS: &[&str] =
    &["curator-client", "curator-framework", "curator-recipes", "guava", "snappy-java", "metrics-core"];

/// Returns the folder with this program and the clients.
pub(crate) fn binary_folder() -> PathBuf {
    env::current_exe().ok().and_then(|program| Some(program.parent()?.to_owned())).unwrap_or_default()
}

fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients")
}

/// Runs a build command. On failure, returns the first line of stderr that mentions an error.
fn run_build(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().display().to_string();
    let output = command.output().map_err(|error| format!("{name}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let error_text = String::from_utf8_lossy(&output.stderr);
    Err(format!("{name}: {}", error_text.lines().find(|line| line.contains("error")).unwrap_or("failed")))
}

/// Returns the command of a program of this workspace, if it was built.
pub(crate) fn find_rust(binary: &str) -> Result<Vec<String>, String> {
    let program = binary_folder().join(binary);
    if !program.exists() {
        return Err(format!("the program {binary} was not built"));
    }
    Ok(vec![program.display().to_string()])
}

pub(crate) fn build_c_client() -> Result<Vec<String>, String> {
    let program = binary_folder().join("client-c");
    let source = sources().join("c/client.c");
    run_build(
        Command::new("gcc")
            .args(["-O2", "-DTHREADED", "-o"])
            .arg(&program)
            .arg(source)
            .args(["-lzookeeper_mt", "-lpthread"]),
    )?;
    Ok(vec![program.display().to_string()])
}

/// Compiles a Java client, and returns its command. `libraries` are the jars that it needs in
/// addition to ZooKeeper's.
pub(crate) fn build_java(class: &str, libraries: &[&str]) -> Result<Vec<String>, String> {
    let jars = [
        "zookeeper",
        "zookeeper-jute",
        "slf4j-api",
        "slf4j-nop",
        "netty-handler",
        "netty-common",
        "netty-buffer",
        "netty-transport",
    ];
    let jars: Vec<_> = jars.iter().chain(libraries).map(|jar| format!("/usr/share/java/{jar}.jar")).collect();
    let classes = binary_folder().join("client-java");
    fs::create_dir_all(&classes).map_err(|error| error.to_string())?;
    let class_path = format!("{}:{}", classes.display(), jars.join(":"));
    run_build(
        Command::new("javac")
            .args(["-cp", &class_path, "-d"])
            .arg(&classes)
            .arg("-sourcepath")
            .arg(sources().join("java"))
            // Recompile the classes that this one uses, even if an earlier build left them.
            .arg("-Xprefer:source")
            .arg(sources().join(format!("java/{class}.java"))),
    )?;
    Ok(["java", "-Xmx2g", "-cp", &class_path, class].map(str::to_owned).into())
}

/// Returns the command of a Python client, if kazoo is installed.
pub(crate) fn find_kazoo(script: &str) -> Result<Vec<String>, String> {
    let python = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/foreign/bin/python");
    let python = if python.exists() { python } else { PathBuf::from("python3") };
    run_build(Command::new(&python).args(["-c", "import kazoo"]))
        .map_err(|_| "there is no kazoo; .ci/install foreign gets it".to_owned())?;
    Ok(vec![python.display().to_string(), sources().join("kazoo").join(script).display().to_string()])
}
