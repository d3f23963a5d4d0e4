//! A server's mode, such as leader or follower, as the four-letter word `srvr` reports it.

use std::fmt;
use std::io;

/// The role in which a server serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// A single server.
    Standalone,
    /// The member that orders the writes.
    Leader,
    /// A member that votes.
    Follower,
    /// A member that replicates the tree, but does not vote.
    Observer,
    /// A member without a quorum that serves read-only clients.
    ReadOnly,
}

#[derive(Debug)]
pub(super) enum ModeReply {
    /// The server did not answer, or its answer was invalid.
    Nothing(io::Error),
    NotServing,
    Serving(Mode),
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Standalone => "standalone",
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Observer => "observer",
            Self::ReadOnly => "read-only",
        })
    }
}

impl ModeReply {
    /// Parses the answer to `srvr`.
    pub(super) fn parse(text: &str) -> Self {
        let Some(word) = text.lines().find_map(|line| line.strip_prefix("Mode: ")) else {
            return if text.contains("not currently serving") {
                Self::NotServing
            } else {
                Self::Nothing(io::Error::new(io::ErrorKind::InvalidData, format!("no mode in {text:?}")))
            };
        };
        let modes = [Mode::Standalone, Mode::Leader, Mode::Follower, Mode::Observer, Mode::ReadOnly];
        match modes.into_iter().find(|mode| mode.to_string() == word) {
            Some(mode) => Self::Serving(mode),
            None => Self::Nothing(io::Error::new(io::ErrorKind::InvalidData, format!("no such mode: {word:?}"))),
        }
    }

    /// Returns whether the query timed out, so that a longer timeout may help.
    pub(super) fn is_timeout(&self) -> bool {
        match self {
            Self::Nothing(error) => matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut),
            Self::NotServing | Self::Serving(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn the_mode_is_read_from_the_answer_to_srvr() {
        let text = |mode: &str| format!("Zookeeper version: 3.8.0\nZxid: 0x0\nMode: {mode}\nNode count: 5\n");
        let parses_as =
            |text: &str, wanted: Mode| matches!(ModeReply::parse(text), ModeReply::Serving(mode) if mode == wanted);

        assert!(parses_as(&text("standalone"), Mode::Standalone));
        assert!(parses_as(&text("leader"), Mode::Leader));
        assert!(parses_as(&text("follower"), Mode::Follower));
        assert!(parses_as(&text("observer"), Mode::Observer));
        assert!(parses_as(&text("read-only"), Mode::ReadOnly));
        assert_matches!(ModeReply::parse(&text("upside-down")), ModeReply::Nothing(_));
        assert_matches!(ModeReply::parse(""), ModeReply::Nothing(_));
        let idle = "This ZooKeeper instance is not currently serving requests\n";
        assert_matches!(ModeReply::parse(idle), ModeReply::NotServing);
    }
}
