//! Checks that a session never says "wait" while it has work.

use std::assert_matches;

use zk_proto::{Action, Links, Machine};

use super::run::RandomRun;

/// Far more than the events and frames that a run can leave pending.
const MAX_TURNS_UNTIL_WAIT: usize = 10_000;

impl RandomRun {
    /// Takes turns without new input or time until the session says to wait. Then checks that
    /// another turn does nothing.
    pub(crate) fn check_wait(&mut self) {
        let mut links = Links::default();
        for _ in 0..MAX_TURNS_UNTIL_WAIT {
            match self.take_turn(&mut links) {
                Action::Wait { .. } => return self.assert_turn_does_nothing(&mut links),
                Action::End(_) => return,
                _ => {}
            }
        }
        panic!("the session never lets the loop wait");
    }

    /// Returns the action that has ended the turn.
    fn take_turn(&mut self, links: &mut Links) -> Action {
        self.pass_buffered_input();
        self.poll_some_events();
        loop {
            match self.session.poll_action(links, self.now) {
                // Other steps of the run open and close the links.
                Action::Dial { .. } | Action::Close(_) => {}
                Action::Write { link, bytes } => {
                    self.send(link, bytes);
                    links.written(link);
                }
                last @ (Action::Work | Action::Wait { .. } | Action::End(_)) => return last,
            }
        }
    }

    fn assert_turn_does_nothing(&mut self, links: &mut Links) {
        assert_eq!(self.pass_buffered_input(), 0, "the session said to wait, but could parse input");
        let event = self.session.poll_event();
        assert!(event.is_none(), "the session said to wait, but had {event:?}");
        let action = self.session.poll_action(links, self.now);
        assert_matches!(action, Action::Wait { wants_input: true, .. }, "the session said to wait, then {action:?}");
    }
}
