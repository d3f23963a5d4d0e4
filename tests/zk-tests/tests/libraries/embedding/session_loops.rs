//! Steady input must not starve the writes of the example loops that drive a bare `Session`.
//!
//! A loop that wrote only when it had nothing to read would never send a request while watch events
//! keep arriving. Each test causes such a stream of events, and fails if its requests are still
//! unanswered after `STARVATION_LIMIT` of them.

use zk_proto::{
    Config, ConnectString, Session,
    code::AddWatchMode,
    request::{AddWatch, GetChildren},
    session::{End, Event, SubmitOptions},
};
use zk_testing::TestServer;

use super::{
    bare_loop,
    bare_loops::{Clock, Tcp},
    every_loop::{BUSY, BusyNodeWriter, STARVATION_LIMIT, WARM_UP_EVENTS},
    frame_loop, no_std, one_thread,
};

/// Returns a session that watches [`BUSY`]. The reply to the `AddWatch` request carries `tag`.
fn watching_session<T>(server: &TestServer, tag: T) -> Session<T, ()> {
    let config = Config::from(server.connect_string().parse::<ConnectString>().unwrap());
    let mut session = Session::new(config, [7; 32]);
    let watch = AddWatch { path: BUSY, mode: AddWatchMode::Persistent };
    assert!(session.submit_watched(&watch, tag, (), SubmitOptions::default()).is_ok());
    session
}

/// Returns an event handler that changes `BUSY` on each event, which causes the next event. After
/// `WARM_UP_EVENTS` events it submits one request, and closes the session when that is answered.
fn flooding_handler(server: &TestServer) -> impl FnMut(Event<&'static str, ()>, &mut Session<&'static str, ()>) {
    let writer = BusyNodeWriter::new(server);
    let mut events = 0;
    move |event, session| match event {
        Event::Reply { tag: "list", result } => {
            result.unwrap();
            session.close();
        }
        // The only other reply is that to `AddWatch`, which starts the chain of events.
        Event::Reply { .. } | Event::Watch { .. } => {
            assert!(events < STARVATION_LIMIT, "watch events have starved the request");
            events += 1;
            if events == WARM_UP_EVENTS {
                session.submit(&GetChildren::new("/"), "list", SubmitOptions::default()).unwrap();
            }
            writer.trigger_event();
        }
        _ => {}
    }
}

#[test]
fn the_loop_of_one_thread_writes_under_steady_input() {
    let server = TestServer::start().unwrap();
    let mut handle = flooding_handler(&server);

    let end = one_thread::drive(watching_session(&server, "watch"), |event, session| {
        handle(event, session);
        Ok(())
    });

    assert_eq!(end.unwrap(), End::Closed);
}

#[test]
fn the_loop_without_the_standard_library_writes_under_steady_input() {
    let server = TestServer::start().unwrap();
    let clock = Clock::new();

    let end = no_std::drive(&mut watching_session(&server, "watch"), &mut Tcp(&clock), flooding_handler(&server));

    assert_eq!(end, End::Closed);
}

#[test]
fn the_loop_of_the_api_docs_writes_under_steady_input() {
    let server = TestServer::start().unwrap();
    let clock = Clock::new();

    let end = bare_loop::drive(&mut watching_session(&server, "watch"), || clock.now(), flooding_handler(&server));

    assert_eq!(end, End::Closed);
}

#[test]
fn the_frame_loop_writes_under_steady_input() {
    let server = TestServer::start().unwrap();
    let writer = BusyNodeWriter::new(&server);
    let mut network = frame_loop::Network::new(server.connect_string().parse().unwrap());
    let mut game = frame_loop::Game::default();
    let watch = AddWatch { path: BUSY, mode: AddWatchMode::Persistent };
    // The example is a game that keeps publishing the position of a piece. Create the piece's node.
    frame_loop::create_piece(&mut network.session).unwrap();
    // The game's tag type, `Request`, has no variant for `AddWatch`, so tag it as `Publish`. As a
    // side effect, its reply adds one to `game.published`.
    network.session.submit_watched(&watch, frame_loop::Request::Publish, (), SubmitOptions::default()).unwrap();

    // Each `turn` is one frame of the game, and a new watch event arrives before each.
    let positions_to_publish = 5;
    let mut frames = 0;
    while game.published < positions_to_publish {
        frames += 1;
        assert!(frames < STARVATION_LIMIT, "watch events have starved the writes");
        writer.trigger_event();
        let session_end = network.turn(&mut game).unwrap();
        assert_eq!(session_end, None);
    }
}
