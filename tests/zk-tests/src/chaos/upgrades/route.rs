//! The versions that an ensemble goes through, the order of its servers, and the flags for both.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::{ArgAction, Parser, ValueEnum};

use crate::chaos::client_process::Writes;

/// Upgrades and rolls back a real ensemble while clients use it.
#[derive(Parser)]
#[command(name = "upgrades", args_override_self = true)]
pub(super) struct Route {
    /// At least two comma-separated versions, such as 3.8.0,3.9.4,3.8.0.
    #[arg(long = "route", required = true, value_delimiter = ',', action = ArgAction::Set)]
    pub(super) versions: Vec<String>,
    /// Where a version is, unless it is the installed one. May be repeated.
    #[arg(long = "class-path", value_name = "VERSION=PATH", value_parser = parse_class_path)]
    class_paths: Vec<(String, String)>,
    /// When the leader is restarted.
    #[arg(long = "leader", value_name = "WHEN", default_value = "last")]
    leader_turn: LeaderTurn,
    /// Decides what clients do.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(super) seed: u64,
    /// Where the history and the servers' logs are saved after a violation.
    #[arg(long, value_name = "DIR", default_value = "target/upgrades")]
    pub(super) out: PathBuf,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum LeaderTurn {
    First,
    Last,
}

impl Route {
    /// Checks that an ensemble can follow this route.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.versions.len() < 2 {
            return Err("--route needs at least two versions");
        }
        if self.writes_from(0) == Writes::CompatibleWith34 && !is_3_4(&self.versions[0]) {
            return Err("--route must begin with 3.4 to contain it, because 3.4 reads no later configuration");
        }
        Ok(())
    }

    /// Returns the class path of a version, or `None` for the installed one.
    pub(super) fn class_path(&self, version: &str) -> Option<&OsStr> {
        self.class_paths.iter().rfind(|(name, _)| name == version).map(|(_, path)| OsStr::new(path))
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

fn parse_class_path(text: &str) -> Result<(String, String), &'static str> {
    let (version, path) = text.split_once('=').ok_or("expected VERSION=PATH")?;
    Ok((version.to_owned(), path.to_owned()))
}

fn is_3_4(version: &str) -> bool {
    version.starts_with("3.4.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(flags: &str) -> Route {
        let route = Route::try_parse_from(["upgrades"].into_iter().chain(flags.split(' '))).unwrap();
        route.validate().unwrap();
        route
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
