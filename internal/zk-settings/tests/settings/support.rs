//! Temporary directories, assertions and child processes for the settings tests.

use std::{
    env,
    fmt::Debug,
    fs,
    path::{Path, PathBuf},
    process::{self, Command},
};

use zk_blocking::{Client, Wait};
use zk_settings::{Settings, SettingsError};

/// A directory that is deleted with this value.
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
}

impl Directory {
    pub(crate) fn new(name: &str) -> Self {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("settings-{name}-{}", process::id()));
        fs::create_dir_all(&path).unwrap();
        Self { path }
    }

    pub(crate) fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path.join(name);
        fs::write(&path, contents).unwrap();
        path
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.path);
    }
}

pub(crate) fn toml(text: &str) -> Settings {
    Settings::from_toml(text.as_bytes()).unwrap()
}

pub(crate) fn connect(settings: &Settings) -> Result<Client, zk_blocking::Error> {
    zk_blocking::builder_from_settings(settings).unwrap().fail_fast().connect().wait()
}

#[track_caller]
pub(crate) fn assert_error_contains(result: Result<impl Debug, SettingsError>, parts: &[&str]) {
    let message = result.unwrap_err().to_string();
    assert!(parts.iter().all(|part| message.contains(part)), "{message:?} lacks one of {parts:?}");
}

/// Returns a text in several encodings, and with different line endings and white space.
pub(crate) fn encoding_variants(text: &str) -> Vec<Vec<u8>> {
    let utf_16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    let windows = text.replace('\n', "\r\n");
    let with_bom = format!("\u{feff}{text}");
    vec![
        utf_16(&format!("\u{feff}{windows}"), u16::to_le_bytes),
        utf_16(&with_bom, u16::to_be_bytes),
        windows.into(),
        with_bom.into(),
        text.replace('\n', "\r").into(),
        text.replace('\n', " \t\n\n\t").into(),
        text.trim_end().into(),
    ]
}

/// Returns a command that runs an ignored test of this binary, without any `ZK_…` variable.
pub(crate) fn child_test_command(test: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "--nocapture", test]).env(IS_CHILD_PROCESS, "1");
    for (name, _) in env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ZK_")) {
        command.env_remove(name);
    }
    command
}

const IS_CHILD_PROCESS: &str = "SETTINGS_TEST_PROCESS";

/// Returns whether [`child_test_command`] started this process. False if an ignored test runs only
/// because of `cargo test -- --include-ignored`.
pub(crate) fn is_child_process() -> bool {
    env::var_os(IS_CHILD_PROCESS).is_some()
}

/// Runs a command that must succeed, and returns all that it printed.
#[track_caller]
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {text}");
    text
}
