//! The versions that an ensemble goes through, the order of its servers, and the flags for both.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::PathBuf;

use crate::chaos::client_process::Writes;
use crate::parse_in_range;

pub(super) const HELP: &str = "\
Usage: upgrades --route VERSIONS [flags]

  --route VERSIONS            at least two versions, with commas between, such as 3.8.0,3.9.4,3.8.0
  --class-path VERSION=PATH   where a version is, unless it is the installed one; may be repeated
  --leader WHEN               when the leader is restarted: first or last (default last)
  --seed N                    decides what clients do (default 1)
  --out DIR                   where the history and the servers' logs go after a violation (default target/upgrades)
  --help                      this text";

#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaderTurn {
    First,
    Last,
}

/// The settings of a run, as [`HELP`] describes them.
pub(super) struct Route {
    pub(super) versions: Vec<String>,
    class_paths: BTreeMap<String, String>,
    leader_turn: LeaderTurn,
    pub(super) seed: u64,
    pub(super) out: PathBuf,
}

impl Route {
    /// Parses flags. The error names the wrong one.
    pub(super) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut route = Self {
            versions: Vec::new(),
            class_paths: BTreeMap::new(),
            leader_turn: LeaderTurn::Last,
            seed: 1,
            out: PathBuf::from("target/upgrades"),
        };
        while let Some(flag) = args.next() {
            let value = args.next().ok_or_else(|| format!("{flag} needs a value"))?;
            route.set(&flag, &value).map_err(|error| format!("{flag}: {error}"))?;
        }
        if route.versions.len() < 2 {
            return Err("--route needs at least two versions".to_owned());
        }
        if route.writes_from(0) == Writes::CompatibleWith34 && !is_3_4(&route.versions[0]) {
            return Err(
                "--route must begin with 3.4 to contain it, because 3.4 reads no later configuration".to_owned()
            );
        }
        Ok(route)
    }

    fn set(&mut self, flag: &str, value: &str) -> Result<(), String> {
        match flag {
            "--route" => self.versions = value.split(',').map(str::to_owned).collect(),
            "--class-path" => {
                let (version, path) = value.split_once('=').ok_or("expected VERSION=PATH")?;
                self.class_paths.insert(version.to_owned(), path.to_owned());
            }
            "--leader" if value == "first" => self.leader_turn = LeaderTurn::First,
            "--leader" if value == "last" => self.leader_turn = LeaderTurn::Last,
            "--leader" => return Err("expected first or last".to_owned()),
            "--seed" => self.seed = parse_in_range(value, 0, u64::MAX)?,
            "--out" => self.out = PathBuf::from(value),
            _ => return Err("there is no such flag".to_owned()),
        }
        Ok(())
    }

    /// Returns the class path of a version, or `None` for the installed one.
    pub(super) fn class_path(&self, version: &str) -> Option<&OsStr> {
        self.class_paths.get(version).map(OsStr::new)
    }

    /// Returns what clients may write once all servers run the version at this index. They stay
    /// compatible with 3.4 until no rollback to it follows.
    pub(super) fn writes_from(&self, index: usize) -> Writes {
        let meets_3_4 = self.versions[index..].iter().any(|version| is_3_4(version));
        if meets_3_4 { Writes::CompatibleWith34 } else { Writes::Default }
    }

    /// Returns which of the `pending` servers to restart next, or `None` if there are none.
    pub(super) fn next_server(&self, pending: &[usize], leader: usize) -> Option<usize> {
        let wants_leader = self.leader_turn == LeaderTurn::First;
        pending.iter().find(|server| (**server == leader) == wants_leader).or(pending.first()).copied()
    }
}

fn is_3_4(version: &str) -> bool {
    version.starts_with("3.4.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(flags: &str) -> Route {
        Route::parse(flags.split(' ').map(str::to_owned)).unwrap()
    }

    #[test]
    fn clients_are_default_clients_once_no_rollback_to_3_4_follows() {
        let route = route("--route 3.4.14,3.6.2,3.4.14,3.6.2,3.8.0");

        assert_eq!([0, 1, 2].map(|index| route.writes_from(index)), [Writes::CompatibleWith34; 3]);
        assert_eq!([3, 4].map(|index| route.writes_from(index)), [Writes::Default; 2]);
    }

    #[test]
    fn the_leader_is_restarted_first_or_last() {
        let first = route("--route 3.8.0,3.9.4 --leader first");
        let last = route("--route 3.8.0,3.9.4 --leader last");

        assert_eq!(first.next_server(&[0, 1, 2], 1), Some(1));
        assert_eq!(first.next_server(&[0, 2], 1), Some(0));
        assert_eq!(last.next_server(&[1, 2], 1), Some(2));
        assert_eq!(last.next_server(&[1], 1), Some(1));
        assert_eq!(last.next_server(&[], 1), None);
    }
}
