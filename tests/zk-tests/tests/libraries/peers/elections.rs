//! Elections: Curator's `LeaderLatch` and `LeaderSelector`, kazoo's `Election`.
//!
//! The request `stand ID` makes the peer a candidate, and `resign` withdraws it.

use zk_blocking::{
    Client,
    recipes::{ElectionLayout, LeaderLatch, LeaderObserver, Observed},
};

use super::prelude::*;

/// An election recipe of another library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PeerElection {
    Latch,
    Selector,
    Kazoo,
}

impl PeerElection {
    const ALL: [Self; 3] = [Self::Latch, Self::Selector, Self::Kazoo];

    fn library(self) -> Library {
        match self {
            Self::Latch | Self::Selector => Library::Curator,
            Self::Kazoo => Library::Kazoo,
        }
    }

    /// Returns the compatible layout of our recipe.
    fn layout(self) -> ElectionLayout {
        match self {
            Self::Latch => ElectionLayout::Curator,
            Self::Selector => ElectionLayout::CuratorSelector,
            Self::Kazoo => ElectionLayout::Kazoo,
        }
    }

    /// Sends a peer a request about `/election`: `stand a` becomes `latch stand /election a`.
    #[track_caller]
    fn request(self, peer: &Peer, request: &str) -> String {
        let recipe = match self {
            Self::Latch => "latch",
            Self::Selector => "selector",
            Self::Kazoo => "election",
        };
        let (verb, rest) = request.split_once(' ').unwrap_or((request, ""));
        peer.request(format!("{recipe} {verb} /election {rest}").trim_end())
    }

    #[track_caller]
    fn join(self, peer: &Peer, id: &str) {
        self.request(peer, &format!("stand {id}"));
    }

    #[track_caller]
    fn wait_until_elected(self, peer: &Peer) {
        assert_eq!(self.request(peer, "lead"), "leads");
    }

    #[track_caller]
    fn ask_if_leading(self, peer: &Peer) -> String {
        self.request(peer, "leads")
    }

    fn our_latch(self, client: &Client, id: &str) -> LeaderLatch {
        LeaderLatch::new(client, "/election").unwrap().layout(self.layout()).data(id.as_bytes())
    }

    fn observer(self, client: &Client) -> LeaderObserver {
        LeaderObserver::new(client, "/election").unwrap().layout(self.layout())
    }

    /// Waits until these are the candidates, in this order.
    #[track_caller]
    fn wait_for_candidates(self, client: &Client, ids: &[&str]) {
        let observer = self.observer(client);
        loop {
            let queue = block_on(observer.participants()).unwrap();
            if queue.len() == ids.len() {
                let queue: Vec<_> = queue.iter().map(|participant| participant.id()).collect();
                assert_eq!(queue, ids);
                return;
            }
        }
    }

    /// Returns the leader, as a peer that is a candidate sees it.
    #[track_caller]
    fn leader(self, peer: &Peer) -> String {
        match self {
            Self::Latch | Self::Selector => self.request(peer, "leader"),
            Self::Kazoo => self.request(peer, "contenders").split(' ').next().unwrap_or_default().to_owned(),
        }
    }
}

#[test]
fn candidates_lead_in_turn() {
    run_in_parallel(&PeerElection::ALL, |election, context, client| {
        let observing_client = context.client();
        let first = context.peer(election.library());
        let last = context.peer(election.library());
        let observation = election.observer(&observing_client).observe();
        let wait_for_leader = |id: &str| {
            let mut seen = observation.now();
            while !matches!(seen.leader(), Ok(Some(leader)) if leader.id() == id) {
                seen = block_on(observation.changed(&seen));
            }
            seen
        };
        election.join(&first, "first");
        election.wait_until_elected(&first);
        wait_for_leader("first");
        let candidacy = election.our_latch(&client, "ours").campaign();
        election.wait_for_candidates(&client, &["first", "ours"]);
        election.join(&last, "last");
        election.wait_for_candidates(&client, &["first", "ours", "last"]);
        assert!(!candidacy.is_leading());

        election.request(&first, "resign");
        let term = block_on(candidacy.gained()).unwrap().clone();
        election.wait_for_candidates(&client, &["ours", "last"]);
        assert_eq!(election.ask_if_leading(&last), "no");
        assert_eq!(election.leader(&last), "ours");
        let Observed::Leader(leader) = wait_for_leader("ours") else {
            unreachable!("`wait_for_leader` returned without a leader")
        };
        assert_eq!(leader.token, term.fencing_token());
        assert_eq!(leader.path.as_str(), term.path());

        // Our candidate steps down, and queues again behind the remaining peer.
        candidacy.relinquish(&term);
        election.wait_until_elected(&last);
        election.wait_for_candidates(&client, &["last", "ours"]);
        assert!(!candidacy.is_leading());
        election.request(&last, "resign");
        let next = block_on(candidacy.gained()).unwrap().clone();
        assert!(next.fencing_token() > term.fencing_token());

        election.join(&first, "again");
        election.wait_for_candidates(&client, &["ours", "again"]);
        drop(candidacy);
        election.wait_until_elected(&first);
        wait_for_leader("again");
    });
}

#[test]
fn the_end_of_a_process_ends_its_leadership() {
    run_in_parallel(&PeerElection::ALL, |election, context, client| {
        let killable_peer = context.killable_peer(election.library());
        let peer = context.peer(election.library());
        election.join(&killable_peer, "victim");
        election.wait_until_elected(&killable_peer);
        let candidacy = election.our_latch(&client, "ours").campaign();
        election.wait_for_candidates(&client, &["victim", "ours"]);
        killable_peer.kill();
        _ = block_on(candidacy.gained()).unwrap();
        drop(candidacy);
        election.wait_for_candidates(&client, &[]);

        // The other direction: our leader is cut off until its session expires, and the peer takes
        // over.
        let proxied_client = context.proxied_client();
        let candidacy = election.our_latch(&proxied_client.client, "disposable").campaign();
        let term = block_on(candidacy.gained()).unwrap().clone();
        election.join(&peer, "peer");
        election.wait_for_candidates(&client, &["disposable", "peer"]);
        proxied_client.disconnect_permanently();
        block_on(candidacy.lost(&term));
        election.wait_until_elected(&peer);
    });
}

#[test]
fn peers_see_proclaimed_data_but_it_stalls_curators_latch() {
    run_in_parallel(&PeerElection::ALL, |election, context, client| {
        let peer = context.peer(election.library());
        let candidacy = election.our_latch(&client, "ours").campaign();
        let term = block_on(candidacy.gained()).unwrap().clone();
        election.join(&peer, "peer");
        election.wait_for_candidates(&client, &["ours", "peer"]);
        // The peer must be watching before the data changes. The other watch is the leader's own.
        context.wait_for_watches(term.path(), 2);
        block_on(candidacy.proclaim(&term, b"host:8080")).unwrap();
        assert_eq!(election.leader(&peer), "host:8080");
        drop(candidacy);
        if election != PeerElection::Latch {
            election.wait_until_elected(&peer);
            return;
        }
        // Curator's latch has a one-shot watch on its predecessor, and lists the candidates again
        // only on a deletion. `proclaim` has used up that watch, so the latch misses the deletion.
        election.wait_for_candidates(&client, &["peer"]);
        // The peer is the only candidate, but never leads. The 20 rounds give it time to react.
        for _ in 0..20 {
            assert_eq!(election.request(&peer, "participants"), "peer");
            assert_eq!(
                election.ask_if_leading(&peer),
                "no",
                "Curator's latch no longer stalls: update docs/interoperability.md"
            );
        }
    });
}
