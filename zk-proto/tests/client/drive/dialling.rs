//! From a server's name to a server that answers: slow lookups and silent addresses.

use std::{collections::BTreeMap, net::SocketAddr, task::Poll, time::Duration};

use zk_proto::{Server, client::dial, session::State};

use super::{ADDRESSES, Listener, MOMENT, Network, World, address, one_host, three_hosts};
use crate::support::{Task, config, now};

/// Ends the connection after it has worked for a while.
fn cut(world: &mut World, index: usize) {
    world.client.get_data("/").send().detach();
    world.run();
    world.advance(Duration::from_secs(1));
    world.net.socket(index).borrow_mut().is_closed_by_server = true;
    world.run();
    assert!(world.net.socket(index).borrow().is_closed_by_client);
}

#[test]
fn clients_spread_evenly_over_the_addresses_of_a_name() {
    let mut counts = BTreeMap::new();
    for seed in 0..240 {
        let mut world = World::seeded(Network::new(&[("h1", &ADDRESSES)]), config(), seed);
        world.connect();
        *counts.entry(world.net.dialled().remove(0)).or_insert(0) += 1;
    }
    assert!(counts.len() == 3 && counts.values().all(|count| (60..=100).contains(count)), "{counts:?}");
}

#[test]
fn an_address_that_accepts_and_says_nothing_costs_half_a_second_once() {
    for seed in 0..20 {
        let mut world = World::seeded(Network::new(&[("h1", &ADDRESSES[..2])]), config(), seed);
        world.net.set(&ADDRESSES[..1], Listener::Mute);

        let took = world.connect();
        assert!(took <= Duration::from_millis(650), "seed {seed}: {took:?}");
        for _ in 0..5 {
            let last = world.net.dialled().len() - 1;
            cut(&mut world, last);
            world.connect();
        }

        let silent = world.net.dialled().iter().filter(|address| *address == ADDRESSES[0]).count();
        assert!(silent <= 1, "seed {seed}: dialled {silent} times");
    }
}

#[test]
fn an_address_that_takes_no_packet_costs_a_quarter_of_a_second_once() {
    for seed in 0..20 {
        let mut world = World::seeded(Network::new(&[("h1", &ADDRESSES[..2])]), config(), seed);
        world.net.set(&ADDRESSES[..1], Listener::Unreachable);

        let mut took = world.connect();
        for index in 0..5 {
            cut(&mut world, index);
            took += world.connect();
        }

        assert!(took <= Duration::from_millis(300), "seed {seed}: {took:?}");
    }
}

#[test]
fn an_address_that_was_silent_is_used_where_there_is_no_other() {
    let mut world = World::new(Network::new(&[("h1", &ADDRESSES[..2])]), config());
    world.net.set(&ADDRESSES[..1], Listener::Mute);
    world.connect();

    world.net.set(&ADDRESSES[..1], Listener::Answering);
    world.net.set(&ADDRESSES[1..2], Listener::Refusing);
    let last = world.net.dialled().len() - 1;
    cut(&mut world, last);

    assert!(world.connect() < Duration::from_secs(1));
}

#[test]
fn short_attempts_reach_an_address_that_was_silent_before_and_answers_now() {
    for seed in 0..20 {
        let mut config = config();
        // Shorter than the head start of an address.
        config.link_timeout = Some(Duration::from_millis(200));
        let mut world = World::seeded(Network::new(&[("h1", &ADDRESSES[..2])]), config, seed);
        world.net.set(&ADDRESSES[..1], Listener::Mute);
        world.net.set(&ADDRESSES[1..2], Listener::Unreachable);
        for _ in 0..40 {
            world.advance(MOMENT);
        }

        world.net.set(&ADDRESSES[..1], Listener::Answering);

        let took = world.connect();
        assert!(took <= Duration::from_secs(10), "seed {seed}: {took:?}");
    }
}

#[test]
fn a_client_of_a_read_only_server_moves_to_a_writable_address_of_the_same_name() {
    for (seed, count) in (0..40).zip([2, 2, 3, 3].into_iter().cycle()) {
        let mut config = config();
        config.read_only = true;
        let mut world = World::seeded(Network::new(&[("h1", &ADDRESSES[..count])]), config, seed);
        world.net.state().rotates_addresses = seed % 2 == 0;
        world.net.set(&ADDRESSES[..1], Listener::WithoutQuorum);
        world.net.set(&ADDRESSES[1..], Listener::ReadOnly);
        world.connect();

        world.net.set(&ADDRESSES[..1], Listener::Answering);
        (0..100).for_each(|_| world.advance(MOMENT));

        let state = world.client.state();
        assert!(
            matches!(state, State::Connected { read_only: false, .. }),
            "seed {seed}: {state:?} after {:?}",
            world.net.dialled()
        );
        let open = world.net.state().sockets.iter().filter(|socket| !socket.borrow().is_closed_by_client).count();
        assert_eq!(open, 1, "the link that was left and those that asked are closed");
    }
}

#[test]
fn a_client_of_a_read_only_server_finds_an_address_that_the_name_gets_later() {
    let mut config = config();
    config.read_only = true;
    let mut world = World::new(one_host(), config);
    world.net.set(&ADDRESSES[..1], Listener::ReadOnly);
    world.connect();

    world.net.state().names.insert("h1".to_owned(), ADDRESSES.map(address).into());
    (0..100).for_each(|_| world.advance(MOMENT));

    assert!(matches!(world.client.state(), State::Connected { read_only: false, .. }));
}

#[test]
fn a_session_is_rejected_only_when_all_addresses_of_the_name_are_behind() {
    for seed in 0..6 {
        let mut world = World::seeded(Network::new(&[("h1", &ADDRESSES)]), config(), seed);
        world.net.state().rotates_addresses = seed % 2 == 0;
        world.connect();
        let session = world.client.session().unwrap();
        cut(&mut world, 0);

        world.net.set(&ADDRESSES[..1], Listener::Behind);
        world.net.set(&ADDRESSES[1..], Listener::WithoutQuorum);
        (0..500).for_each(|_| world.advance(4 * MOMENT));
        assert_eq!(world.client.session(), Some(session), "seed {seed}: two servers may still have the session");

        world.net.set(&ADDRESSES, Listener::Behind);
        (0..500).for_each(|_| world.advance(4 * MOMENT));
        assert_eq!(world.client.session(), None, "seed {seed}");
    }
}

#[test]
fn a_lookup_that_takes_longer_than_an_attempt_is_not_thrown_away() {
    // A lookup takes this long if the first name server is dead, and longer.
    for seconds in [5, 20] {
        let mut world = World::new(one_host(), config());
        world.net.slow_down_lookups(Duration::from_secs(seconds));

        let took = world.connect();

        assert!(took <= Duration::from_secs(seconds + 5), "a lookup of {seconds} s: {took:?}");
        assert_eq!(world.net.state().lookups, 1, "one lookup served");
    }
}

#[test]
fn a_name_server_that_is_down_does_not_cost_a_session() {
    let mut world = World::new(one_host(), config());
    world.connect();

    world.net.slow_down_lookups(Duration::from_secs(1_000));
    for index in 0..5 {
        cut(&mut world, index);
        assert!(world.connect() <= Duration::from_millis(150), "by the address of before");
    }

    assert_eq!(world.net.state().lookups, 2, "the one that hangs is not asked for again");
}

#[test]
fn a_new_session_does_not_use_the_addresses_found_earlier() {
    let mut config = config();
    config.give_up_after = Some(MOMENT);
    let mut world = World::new(one_host(), config);
    world.connect();

    world.net.slow_down_lookups(Duration::from_secs(5));
    cut(&mut world, 0);

    assert!(world.connect() >= Duration::from_secs(5));
}

#[test]
fn a_server_that_answers_after_three_seconds_is_reached() {
    for (list, net) in [("h1", one_host()), ("h1,h2,h3", three_hosts())] {
        let config = zk_proto::Config::new(list.parse().unwrap());
        let mut world = World::new(net, config);
        world.net.set(&ADDRESSES, Listener::Mute);
        let mut link = 0;
        let mut since = 0;
        let mut waited = 0;
        while !world.is_connected() {
            world.advance(MOMENT);
            waited += 1;
            let dials = world.net.dialled().len();
            if dials != link {
                link = dials;
                since = waited;
            }
            // The server of this link answers slowly.
            if waited - since == 60 {
                world.net.set(&ADDRESSES, Listener::Answering);
                world.run();
                world.net.set(&ADDRESSES, Listener::Mute);
            }
            assert!(MOMENT * waited < Duration::from_secs(30), "{list}: not reached within the default limit");
        }
    }
}

/// Dials where no address is slow, and returns the one that was reached.
fn reached(net: &Network, attempt: u32) -> Result<SocketAddr, String> {
    let mut server = Server::new("h1", 1);
    server.attempt = attempt;
    now(dial(net, &server)).map(|stream| stream.0.borrow().address.unwrap()).map_err(|error| error.to_string())
}

#[test]
fn each_attempt_begins_with_another_address() {
    for (attempt, first) in [(0, "10.0.0.1:1"), (1, "10.0.0.2:1"), (2, "10.0.0.3:1"), (3, "10.0.0.1:1")] {
        let net = Network::new(&[("h1", &ADDRESSES)]);
        assert_eq!((reached(&net, attempt), net.dialled()), (Ok(address(first)), vec![first.into()]));
    }
}

#[test]
fn a_refusal_leads_to_the_next_address_at_once() {
    let net = Network::new(&[("h1", &ADDRESSES)]);
    net.set(&ADDRESSES[..2], Listener::Refusing);

    assert_eq!((reached(&net, 0), net.dialled().len()), (Ok(address("10.0.0.3:1")), 3));
}

#[test]
fn a_slow_address_gets_a_head_start_and_may_still_win() {
    let net = Network::new(&[("h1", &ADDRESSES)]);
    net.set(&ADDRESSES, Listener::Unreachable);
    let server = Server::new("h1", 1);
    let mut task = Task::new(dial(&net, &server));
    for step in 1..=11 {
        assert!(task.is_pending());
        assert_eq!(net.dialled().len(), step.min(3));
        net.advance(Duration::from_millis(250));
    }

    net.set(&ADDRESSES[..1], Listener::Answering);

    let Poll::Ready(Ok(stream)) = task.poll() else { panic!("it is open") };
    assert_eq!(stream.0.borrow().address, Some(address("10.0.0.1:1")));
}

#[test]
fn a_failure_names_every_address() {
    let net = Network::new(&[("h1", &ADDRESSES[..2])]);
    net.set(&ADDRESSES[..2], Listener::Refusing);
    let both = "connection refused (10.0.0.1:1), connection refused (10.0.0.2:1)";
    assert_eq!(reached(&net, 0), Err(both.into()));

    assert_eq!(reached(&Network::new(&[]), 0), Err("name does not resolve: no such host".into()));
    assert_eq!(reached(&Network::new(&[("h1", &[])]), 0), Err("name has no address".into()));
}
