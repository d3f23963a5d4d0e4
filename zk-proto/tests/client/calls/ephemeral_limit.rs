//! A session refuses the ephemeral node that would make its closing transaction too large.

use crate::prelude::*;

/// Twice `send_frame_bytes`, less the rest of that transaction.
const LIMIT: usize = 2 * 10_000 - 48;

/// Each path counts with 1,000 bytes, including its length.
const FITTING_NODES: usize = LIMIT / 1_000;

const FULL: ErrorKind = ErrorKind::TooManyEphemerals { limit: LIMIT };

fn path(number: usize) -> String {
    format!("/{number:0995}")
}

fn with_small_frames(builder: Builder) -> Builder {
    let mut limits = zk_proto::Limits::default();
    limits.send_frame_bytes = 10_000;
    builder.limits(limits)
}

async fn fill(env: &TestEnv) {
    for number in 0..FITTING_NODES {
        env.client.create(&path(number), b"").ephemeral().await.unwrap();
    }
}

#[test]
fn a_burst_stops_at_the_limit_even_if_its_futures_are_dropped() {
    run_with(with_small_frames, async |env| {
        (0..100).for_each(|number| drop(env.client.create(&path(number), b"").ephemeral().send()));

        assert_eq!(env.client.create(&path(100), b"").ephemeral().await, Err(FULL.into()));

        assert_eq!(env.ephemerals().len(), FITTING_NODES);
    });
}

#[test]
fn a_full_session_refuses_locks_but_not_persistent_nodes() {
    run_with(with_small_frames, async |env| {
        fill(&env).await;

        assert_eq!(Lock::new(&env.client, &path(100)).unwrap().acquire().await.unwrap_err(), FULL.into());
        env.client.create(&path(101), b"").await.unwrap();
    });
}

#[test]
fn nodes_that_another_client_has_deleted_make_room() {
    run_with(with_small_frames, async |env| {
        fill(&env).await;
        assert_eq!(env.client.create(&path(100), b"").ephemeral().await, Err(FULL.into()));

        env.other_client.delete(&path(0)).await.unwrap();

        env.client.create(&path(100), b"").ephemeral().await.unwrap();
    });
}

#[test]
fn the_node_of_a_lost_create_counts() {
    run_with(with_small_frames, async |env| {
        fill(&env).await;
        env.client.delete(&path(0)).await.unwrap();
        env.disconnect_at_next(OpCode::Create2, Lost::Reply);
        assert_eq!(env.client.create(&path(0), b"").ephemeral().await, Err(ErrorKind::Lost.into()));

        assert_eq!(env.client.create(&path(100), b"").ephemeral().await, Err(FULL.into()));
    });
}

#[test]
fn a_new_session_has_room_again() {
    run_with(with_small_frames, async |env| {
        fill(&env).await;

        env.expire(&env.client);
        env.wait_for_retries().await;

        fill(&env).await;
        assert_eq!(env.ephemerals().len(), FITTING_NODES);
    });
}
