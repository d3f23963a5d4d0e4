//! Tests of [`Ensemble`]: three real servers that are paused, killed and partitioned.

#![cfg(unix)]

use std::{io, time::Duration};
#[cfg(target_os = "linux")]
use std::{thread, time::Instant};

use zk_testing::ensemble::{Builder, Ensemble, Mode};

const TIME_LIMIT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "nightly"]
fn an_ensemble_survives_a_paused_leader_and_the_stop_of_all_members() -> io::Result<()> {
    let ensemble = Ensemble::start(3)?;
    let first = ensemble.leader().expect("a quorum has a leader");
    ensemble.server(first).create_node("/kept")?;

    ensemble.server(first).pause()?;
    let second = ensemble.wait_quorum(TIME_LIMIT)?;
    assert_ne!(second, first);
    ensemble.server(first).resume()?;
    assert_eq!(ensemble.wait_quorum(TIME_LIMIT)?, second);

    for server in ensemble.servers() {
        server.stop()?;
    }
    ensemble.start_again(&[0, 1, 2])?;
    ensemble.wait_quorum(TIME_LIMIT)?;
    for server in ensemble.servers() {
        assert!(server.node_exists("/kept")?);
    }
    Ok(())
}

#[test]
#[ignore = "nightly"]
fn a_minority_serves_read_only_clients_if_enabled() -> io::Result<()> {
    let ensemble = Builder::new().read_only().start_ensemble(3)?;
    assert_eq!(ensemble.server(0).four_letter("isro")?, "rw");

    ensemble.server(1).kill()?;
    ensemble.server(2).kill()?;
    ensemble.server(0).wait_mode(Mode::ReadOnly, TIME_LIMIT)?;
    assert_eq!(ensemble.server(0).four_letter("isro")?, "ro");
    assert!(ensemble.server(0).create_node("/refused").is_err());
    assert_eq!(ensemble.leader(), None);
    let error = ensemble.wait_quorum(Duration::from_millis(200)).expect_err("one of three is no quorum");
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    assert!(error.to_string().contains("no quorum"), "{error}");

    ensemble.start_again(&[1])?;
    ensemble.wait_quorum(TIME_LIMIT)?;
    assert_eq!(ensemble.server(0).four_letter("isro")?, "rw");
    Ok(())
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "nightly"]
fn a_follower_serves_again_after_a_partition_heals() -> io::Result<()> {
    let ensemble = Builder::new().tick_time(Duration::from_millis(200)).proxied_peers().start_ensemble(3)?;
    let peers = ensemble.peers().expect("the peers are proxied");
    let leader = ensemble.leader().expect("a quorum has a leader");
    let follower = (leader + 1) % 3;
    let other = (leader + 2) % 3;

    // `silence` stalls the leader's traffic to the follower. `sever` closes connections, here to
    // both other members. `fault` is also the path of a node that the leader creates during the
    // partition, and that the follower must have afterwards.
    for fault in ["/silenced", "/severed"] {
        if fault == "/silenced" {
            peers.silence(leader, follower);
        } else {
            peers.sever(follower, leader);
            peers.sever(follower, other);
        }
        let deadline = Instant::now() + TIME_LIMIT;
        // Wait until the follower reports that it does not serve (`Ok(None)`). Errors are retried,
        // because it may not answer while it changes its state.
        while !matches!(ensemble.server(follower).mode(), Ok(None)) {
            assert!(Instant::now() < deadline, "{fault}: the follower still serves");
            thread::sleep(Duration::from_millis(50));
        }
        ensemble.server(leader).create_node(fault)?;
        peers.heal()?;

        assert_eq!(ensemble.wait_quorum(TIME_LIMIT)?, leader, "{fault}");
        assert!(ensemble.server(follower).node_exists(fault)?);
    }
    Ok(())
}
