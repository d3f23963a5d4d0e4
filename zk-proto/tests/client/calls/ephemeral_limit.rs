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

fn session_timeout(env: &TestEnv) -> Duration {
    let State::Connected { timeout, .. } = env.client.state() else { panic!("the client is not connected") };
    timeout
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
fn a_session_whose_nodes_another_client_keeps_deleting_is_never_refused() {
    run_with(with_small_frames, async |env| {
        for _ in 0..3 {
            fill(&env).await;
            for number in 0..FITTING_NODES {
                env.other_client.delete(&path(number)).await.unwrap();
            }
        }

        assert_eq!(env.sent_count(OpCode::GetEphemerals), 2);
    });
}

#[test]
fn after_a_refusal_own_deletes_make_room_at_once_and_those_of_others_within_a_session_timeout() {
    run_with(with_small_frames, async |env| {
        let create = async |number| env.client.create(&path(number), b"").ephemeral().await.map(drop);
        fill(&env).await;
        assert_eq!(create(100).await, Err(FULL.into()));

        env.client.delete(&path(0)).await.unwrap();
        env.other_client.delete(&path(1)).await.unwrap();

        assert_eq!((create(100).await, create(101).await), (Ok(()), Err(FULL.into())));
        env.client.sleep(session_timeout(&env)).await.unwrap();
        assert_eq!(create(101).await, Ok(()));
    });
}

#[test]
fn refused_kept_nodes_cause_one_recount_for_each_session_timeout() {
    run_with(with_small_frames, async |env| {
        fill(&env).await;

        let kept: Vec<_> = (100..150).map(|number| KeptNode::new(&env.client, &path(number)).unwrap().keep()).collect();
        env.client.sleep(5 * session_timeout(&env)).await.unwrap();

        assert!(kept.iter().all(|kept| kept.state() == KeptState::Failed(FULL.into())));
        let recounts = env.sent_count(OpCode::GetEphemerals);
        assert!((2..=5).contains(&recounts), "{recounts}");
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
