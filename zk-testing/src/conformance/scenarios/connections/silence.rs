//! Servers that accept connections but send nothing, or read nothing.

use std::time::{Duration, Instant};

use zk_proto::{
    client::Error,
    session::{DisconnectReason, State},
};

use crate::{
    conformance::{
        TestContext,
        faults::hostile::{BlackHole, SilentListener},
        in_time, is_suspended, wait_for_state,
    },
    ensemble::Direction,
};

/// Long enough for a working server to answer on a busy machine.
const SHORT: Duration = Duration::from_millis(400);

pub async fn a_silent_server_is_left_for_the_next(context: TestContext) {
    let silent = SilentListener::new();
    let servers = format!("{},{}", silent.address(), context.servers());

    for _ in 0..4 {
        let client = in_time(context.builder(&servers).link_timeout(SHORT).connect()).await.unwrap();
        assert_ne!(client.server().unwrap().port, silent.address().port());
        assert!(client.exists("/").await.unwrap().is_some());
    }
}

pub async fn an_unreachable_server_is_left_for_the_next(context: TestContext) {
    let black_hole = BlackHole::new();
    let servers = format!("{},{}", black_hole.address(), context.servers());

    for _ in 0..4 {
        let client = in_time(context.builder(&servers).link_timeout(SHORT).connect()).await.unwrap();
        assert_ne!(client.server().unwrap().port, black_hole.address().port());
        assert!(client.exists("/").await.unwrap().is_some());
    }
}

pub async fn connecting_to_silent_servers_ends_at_its_timeout(context: TestContext) {
    let (silent, black_hole) = (SilentListener::new(), BlackHole::new());
    let servers = format!("{},{}", silent.address(), black_hole.address());
    let limit = 3 * SHORT;

    let begin = Instant::now();
    let settings = context.builder(&servers).link_timeout(SHORT / 4).connect_timeout(limit);
    let error = in_time(settings.connect()).await.unwrap_err();

    assert!(begin.elapsed() >= limit);
    let Error::Connect(failure) = &error else { panic!("{error:?}") };
    assert_eq!(failure.waited, limit);
    for (server, cause) in &failure.servers {
        assert!(cause.as_deref().is_some_and(|cause| cause.contains("no answer in time")), "{server}: {cause:?}");
    }
}

pub async fn a_server_that_stops_reading_costs_the_connection_and_not_the_session(context: TestContext) {
    let line = context.line();
    let client =
        in_time(context.builder(&line.through).session_timeout(Duration::from_secs(2)).connect()).await.unwrap();
    let session = client.session();
    client.create("/node", b"").await.unwrap();
    let mut states = client.states();

    // More than all buffers on the way can hold.
    line.proxy.black_hole(Direction::ToServer);
    let large = vec![b'x'; 900_000];
    let stuck: Vec<_> = (0..16).map(|_| client.set_data("/node", &large).send()).collect();
    let state = wait_for_state(&mut states, is_suspended).await;
    assert!(matches!(state, State::Suspended { cause: DisconnectReason::Silence, .. }), "{state:?}");
    line.sever();
    line.mend();

    let (mut done, mut lost) = (0, 0);
    for pending in stuck {
        match in_time(pending).await {
            Ok(_) => done += 1,
            Err(Error::Lost) => lost += 1,
            // More than the backlog can hold.
            Err(error) => assert_eq!(error, Error::Full),
        }
    }
    assert!(
        lost > 0 && done > 0,
        "{lost} were sent and {done} were still queued when the client gave up the connection"
    );
    assert_eq!(client.session(), session);
    let (data, stat) = in_time(client.get_data("/node")).await.unwrap();
    assert_eq!(data, large);
    assert!((done..=done + lost).contains(&stat.version), "{} of {done} and {lost} in doubt", stat.version);
}
