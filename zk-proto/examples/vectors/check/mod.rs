//! Finds test vectors, which are captured frames with their expected fields, and checks each one.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

mod bytes;
mod frame;
mod json;
mod transcript;

use self::json::Json;

#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) passed: usize,
    /// The file and the errors of each vector that is wrong, unreadable or malformed.
    pub(crate) failed: Vec<(PathBuf, String)>,
    /// JSON files that are not vectors.
    pub(crate) others: Vec<PathBuf>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    /// A wrong vector, with all errors in one line.
    Failed(String),
    /// Not a vector.
    Other,
}

/// Checks every `*.json` in a folder and its subfolders, or a single file.
pub(crate) fn check_folder(folder: &Path) -> Report {
    let mut report = Report::default();
    let mut files = Vec::new();
    if let Err((path, error)) = find_files(folder, &mut files) {
        report.failed.push((path, error.to_string()));
    }
    for path in files {
        let outcomes = match fs::read(&path) {
            Ok(text) => check_text(&text),
            Err(error) => vec![Outcome::Failed(error.to_string())],
        };
        for outcome in outcomes {
            match outcome {
                Outcome::Passed => report.passed += 1,
                Outcome::Failed(failure) => report.failed.push((path.clone(), failure)),
                Outcome::Other => report.others.push(path.clone()),
            }
        }
    }
    report
}

/// Checks the text of one file: a vector, or a list of them under the key `vectors`.
pub(crate) fn check_text(text: &[u8]) -> Vec<Outcome> {
    let json = match json::parse(text) {
        Ok(json) => json,
        Err(error) => return vec![Outcome::Failed(error)],
    };
    let Some(vectors) = json["vectors"].as_array() else { return vec![check_vector(&json)] };
    let check_listed = |vector: &Json| match check_vector(vector) {
        Outcome::Passed => Outcome::Passed,
        Outcome::Failed(failure) => Outcome::Failed(format!("{}: {failure}", vector["name"])),
        Outcome::Other => Outcome::Failed(format!("vectors: expected a vector, found {}", json::excerpt(vector))),
    };
    vectors.iter().map(check_listed).collect()
}

fn check_vector(json: &Json) -> Outcome {
    let Some(vector) = json.as_object() else { return Outcome::Other };
    let has = |key| vector.contains_key(key);
    // A vector is a sequence of frames (`frames`), or a single one (`hex` and `record`). One key is
    // enough to recognize it, so that an incomplete vector fails instead of being skipped.
    let failures = if has("frames") {
        transcript::check(vector)
    } else if has("hex") || has("record") {
        frame::check(vector)
    } else {
        return Outcome::Other;
    };
    if failures.is_empty() { Outcome::Passed } else { Outcome::Failed(one_line(&failures)) }
}

/// Joins the errors of a vector, and shortens the list if it is long.
fn one_line(failures: &[String]) -> String {
    const SHOWN: usize = 8;
    let mut line = failures[..failures.len().min(SHOWN)].join("; ");
    if failures.len() > SHOWN {
        line.push_str(&format!("; and {} more", failures.len() - SHOWN));
    }
    line.replace(['\n', '\r'], " ")
}

/// Collects the JSON files at and below a path, in order. Does not follow links to folders, which
/// may form a cycle.
fn find_files(path: &Path, files: &mut Vec<PathBuf>) -> Result<(), (PathBuf, io::Error)> {
    let with_path = |error| (path.to_path_buf(), error);
    if path.is_file() {
        files.push(path.to_path_buf());
        return Ok(());
    }
    let mut entries = fs::read_dir(path).map_err(with_path)?.collect::<Result<Vec<_>, _>>().map_err(with_path)?;
    entries.sort_by_key(fs::DirEntry::path);
    for entry in entries {
        let path = entry.path();
        let is_json = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
        if entry.file_type().map_err(with_path)?.is_dir() {
            find_files(&path, files)?;
        } else if is_json {
            files.push(path);
        }
    }
    Ok(())
}

/// Returns the value of `key`, converted by `read`. Fails if it is missing or has another type.
/// `kind` names the expected type in the message.
fn read_field<'a, T>(
    vector: &'a serde_json::Map<String, Json>,
    key: &str,
    kind: &str,
    read: impl Fn(&'a Json) -> Option<T>,
) -> Result<T, String> {
    let value = vector.get(key).ok_or_else(|| format!("{key}: missing"))?;
    read(value).ok_or_else(|| format!("{key}: expected {kind}, found {}", json::excerpt(value)))
}
