//! Checks the table of symptoms in `docs/embedding/README.md`: what `last_loss` reports after each
//! mistake of a loop.

use std::{
    collections::BTreeMap,
    io::{Read, Write},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use zk_proto::{
    Action, Instant, LinkId, Links, Machine, Session,
    request::{Create2, GetData},
    session::{SessionReport, SubmitOptions},
};

use crate::virtual_server::{self, Stream, StreamBehaviour, VirtualServer};

const SECOND: Duration = Duration::from_secs(1);
/// The time at which a loop starts, late enough for its clock to go back.
const START: Duration = Duration::from_hours(1);
const READ_BYTES: usize = 4_096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    NoWritten,
    PartialWrite,
    OneBufferForAllLinks,
    ClearedBuffer,
    LongWait,
    ClockGoesBack,
}

struct FaultyLoop {
    mistake: Option<Mistake>,
    server: VirtualServer,
    session: Session<u32>,
    links: Links,
    streams: BTreeMap<LinkId, Stream>,
    input: BytesMut,
}

impl FaultyLoop {
    /// Writes and reads a large node, and runs for a minute.
    fn run(mistake: Option<Mistake>) -> Option<SessionReport> {
        let server = VirtualServer::new();
        server.advance(START);
        let mut session = virtual_server::session("zk");
        session.submit(&Create2::new("/large", vec![b'y'; 10 * READ_BYTES]), 0, SubmitOptions::default()).unwrap();
        session.submit(&GetData::new("/large"), 0, SubmitOptions::default()).unwrap();
        let mut this = Self {
            mistake,
            server,
            session,
            links: Links::default(),
            streams: BTreeMap::new(),
            input: BytesMut::new(),
        };
        while this.elapsed() < 60 * SECOND {
            this.read();
            while this.session.poll_event().is_some() {}
            this.act();
        }
        this.session.last_loss()
    }

    fn elapsed(&self) -> Duration {
        self.server.now().saturating_since(Instant::ORIGIN + START)
    }

    fn now(&self) -> Instant {
        match self.mistake {
            Some(Mistake::ClockGoesBack) if self.elapsed() > 5 * SECOND => self.server.now() - 40 * SECOND,
            _ => self.server.now(),
        }
    }

    fn read(&mut self) {
        let now = self.now();
        let mut buffer = [0; READ_BYTES];
        for (&link, stream) in &mut self.streams {
            let Ok(count) = stream.read(&mut buffer) else { continue };
            if self.mistake == Some(Mistake::ClearedBuffer) {
                self.input.clear();
            }
            self.input.extend_from_slice(&buffer[..count]);
            self.session.handle_input(link, &mut self.input, now);
            // A shared buffer does harm only if a connection breaks within a frame.
            let breaks_in_frame = self.mistake == Some(Mistake::OneBufferForAllLinks) && count == READ_BYTES;
            if count == 0 || breaks_in_frame {
                self.session.handle_disconnected(link, now);
            }
        }
    }

    fn act(&mut self) {
        let now = self.now();
        match self.session.poll_action(&mut self.links, now) {
            Action::Work => {}
            Action::Dial { link, .. } => {
                let behaviour = StreamBehaviour { blocks_at_random: false, ..StreamBehaviour::default() };
                self.streams.insert(link, self.server.dial(behaviour));
                self.session.handle_connected(link, now);
            }
            Action::Close(link) => {
                self.streams.remove(&link);
                if self.mistake != Some(Mistake::OneBufferForAllLinks) {
                    self.input.clear();
                }
            }
            Action::Write { link, mut bytes } => {
                let limit = if self.mistake == Some(Mistake::PartialWrite) { READ_BYTES } else { usize::MAX };
                let written = bytes.copy_to_bytes(bytes.remaining().min(limit));
                self.streams.get_mut(&link).unwrap().write_all(&written).unwrap();
                if self.mistake != Some(Mistake::NoWritten) {
                    self.links.written(link);
                }
            }
            Action::Wait { .. } if self.mistake == Some(Mistake::LongWait) && self.elapsed() == 5 * SECOND => {
                self.server.advance(15 * SECOND);
            }
            Action::Wait { .. } | Action::End(_) => self.server.advance(SECOND / 100),
        }
    }
}

#[test]
fn the_loop_loses_no_connection_without_a_mistake() {
    assert_eq!(FaultyLoop::run(None), None);
}

#[test]
fn each_mistake_has_its_documented_symptom_and_a_report_that_points_to_the_program() {
    for (mistake, cause, hint) in [
        (Mistake::NoWritten, "server-silent", "`Links::written`"),
        (Mistake::PartialWrite, "server-silent", "writes all bytes"),
        (Mistake::OneBufferForAllLinks, "wrong-protocol", "one input buffer for each connection"),
        (Mistake::ClearedBuffer, "connection-failed", "the event loop has lost received bytes"),
        (Mistake::LongWait, "program-stalled", "the program did not run the client"),
        (Mistake::ClockGoesBack, "ended-by-server", "its clock never goes back"),
    ] {
        let report = FaultyLoop::run(Some(mistake)).unwrap_or_else(|| panic!("{mistake:?} has no symptom"));

        let text = format!("{report:#}");
        assert!(report.cause.name() == cause && text.contains(hint), "{mistake:?}: {text}");
    }
}
