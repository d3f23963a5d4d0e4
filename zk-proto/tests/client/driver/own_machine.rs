//! `drive` with a program's own machine around a bare session.

use std::cell::RefCell;

use bytes::BytesMut;
use zk_proto::{
    Instant, LinkId, Server, Session, Transmit,
    client::drive,
    request::{Create2, GetData, Request},
    session::{Event, SubmitOptions},
};

use super::one_host;
use crate::prelude::*;

/// Counts the replies of a session, which the test shares with it.
#[derive(Clone)]
struct ReplyCounter {
    session: Rc<RefCell<Session<()>>>,
    replies: Rc<RefCell<usize>>,
}

impl ReplyCounter {
    fn submit(&self, request: &impl Request) {
        self.session.borrow_mut().submit(request, (), SubmitOptions::default()).unwrap();
    }
}

impl Machine for ReplyCounter {
    fn handle_connected(&mut self, link: LinkId, now: Instant) {
        self.session.borrow_mut().handle_connected(link, now);
    }
    fn handle_input(&mut self, link: LinkId, input: &mut BytesMut, now: Instant) {
        self.session.borrow_mut().handle_input(link, input, now);
    }
    fn handle_disconnected(&mut self, link: LinkId, now: Instant) {
        self.session.borrow_mut().handle_disconnected(link, now);
    }
    fn handle_timeout(&mut self, now: Instant) {
        self.session.borrow_mut().handle_timeout(now);
    }
    fn wants(&self) -> Wants {
        self.session.borrow().wants()
    }
    fn wants_probe(&self) -> Option<(LinkId, Server)> {
        self.session.borrow().wants_probe()
    }
    fn wants_input(&self) -> bool {
        self.session.borrow().wants_input()
    }
    fn poll_timeout(&self) -> Option<Instant> {
        self.session.borrow().poll_timeout()
    }
    fn poll_transmit(&mut self, link: LinkId, now: Instant) -> Option<Transmit> {
        self.session.borrow_mut().poll_transmit(link, now)
    }
    fn poll_work(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<()> {
        let mut session = self.session.borrow_mut();
        while let Some(event) = session.poll_event() {
            *self.replies.borrow_mut() += usize::from(matches!(event, Event::Reply { result: Ok(_), .. }));
        }
        session.poll_work(cx, now)
    }
}

/// The size of the reads decides which read of a turn fills the event queue. It can be the last.
#[test]
fn replies_that_a_full_event_queue_has_held_back_arrive_without_further_input() {
    let mut config = config();
    config.limits.events = 1;
    for read_bytes in (100..400).step_by(5) {
        let net = one_host();
        let session = Rc::new(RefCell::new(Session::new(config.clone(), [7; 32])));
        let machine = ReplyCounter { session, replies: Rc::default() };
        let mut event_loop = ManualTask::new(drive(machine.clone(), net.clone()));
        let mut run_until_idle = || {
            while event_loop.is_pending() && (event_loop.wakes.take_count() > 0 || net.serve()) {}
        };
        machine.submit(&Create2::new("/a", vec![0; 1_000]));
        run_until_idle();
        net.socket(0).borrow_mut().max_bytes_per_read = Some(read_bytes);

        machine.submit(&GetData::new("/a"));
        machine.submit(&GetData::new("/"));
        run_until_idle();

        assert_eq!(*machine.replies.borrow(), 3, "reads of {read_bytes} bytes");
    }
}

/// Takes its session's events where the docs of `poll_work` say. Each reply makes it send one of its
/// `unsent` reads.
struct Reader {
    session: Session<()>,
    unsent: usize,
    replies: Rc<RefCell<usize>>,
}

impl Reader {
    fn read(&mut self) {
        self.unsent -= 1;
        self.session.submit(&GetData::new("/"), (), SubmitOptions::default()).unwrap();
    }

    /// Returns whether there were any.
    fn take_events(&mut self) -> bool {
        let mut had_events = false;
        while let Some(event) = self.session.poll_event() {
            had_events = true;
            if matches!(event, Event::Reply { result: Ok(_), .. }) {
                *self.replies.borrow_mut() += 1;
                if self.unsent > 0 {
                    self.read();
                }
            }
        }
        had_events
    }
}

impl Machine for Reader {
    fn handle_connected(&mut self, link: LinkId, now: Instant) {
        self.session.handle_connected(link, now);
        self.take_events();
    }
    fn handle_input(&mut self, link: LinkId, input: &mut BytesMut, now: Instant) {
        self.session.handle_input(link, input, now);
        self.take_events();
    }
    fn handle_disconnected(&mut self, link: LinkId, now: Instant) {
        self.session.handle_disconnected(link, now);
        self.take_events();
    }
    fn handle_timeout(&mut self, now: Instant) {
        self.session.handle_timeout(now);
        self.take_events();
    }
    fn wants(&self) -> Wants {
        self.session.wants()
    }
    fn wants_probe(&self) -> Option<(LinkId, Server)> {
        self.session.wants_probe()
    }
    fn wants_input(&self) -> bool {
        self.session.wants_input()
    }
    fn poll_timeout(&self) -> Option<Instant> {
        self.session.poll_timeout()
    }
    fn poll_transmit(&mut self, link: LinkId, now: Instant) -> Option<Transmit> {
        self.session.poll_transmit(link, now)
    }
    fn poll_work(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<()> {
        if self.take_events() { Poll::Ready(()) } else { self.session.poll_work(cx, now) }
    }
}

#[test]
fn a_wrapper_that_takes_events_as_documented_never_waits_for_a_timer() {
    const READS: usize = 20;
    for reads_at_once in [1, READS] {
        let mut config = config();
        config.limits.events = 2;
        let net = one_host();
        let replies = Rc::default();
        let mut reader = Reader { session: Session::new(config, [7; 32]), unsent: READS, replies: Rc::clone(&replies) };
        (0..reads_at_once).for_each(|_| reader.read());
        let mut event_loop = ManualTask::new(drive(reader, net.clone()));

        while event_loop.is_pending() && (event_loop.wakes.take_count() > 0 || net.serve()) {}

        assert_eq!(*replies.borrow(), READS, "{reads_at_once} reads at once");
    }
}
