//! A client whose SASL logins keep failing may lose a session that it could reach. The check `saved`
//! must allow that.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use zk_proto::{
    Acl, CreateMode, Server, State,
    client::{Builder, Client},
    sasl::{Factory, Mechanism, SaslFailure, Step},
};
use zk_simulator::{
    Rng,
    sim::{self, Application, Config, Fault, Faults, Mixed, Process, Workload},
};

const EXCEPTION: &str = "expiry after failed logins";

/// A mechanism whose first login succeeds, and whose next 30 fail.
#[derive(Debug, Default)]
struct ExpiringTicket {
    logins: AtomicU32,
}

impl Factory for ExpiringTicket {
    fn start(&self, _server: &Server, _nonce: [u8; 16]) -> Box<dyn Mechanism> {
        let earlier_logins = self.logins.fetch_add(1, Ordering::Relaxed);
        Box::new(Login { fails: (1..=30).contains(&earlier_logins) })
    }
}

struct Login {
    fails: bool,
}

impl Mechanism for Login {
    fn step(&mut self, _token: Option<Bytes>) -> Step {
        if self.fails { Step::Abort(SaslFailure("no ticket".to_owned())) } else { Step::SendLast("token".into()) }
    }
}

/// A workload in which each client has an `ExpiringTicket` and an ephemeral node.
#[derive(Clone, Copy)]
struct Owners;

impl Workload for Owners {
    fn name(&self) -> &'static str {
        "owners"
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(*self)
    }
}

impl Application for Owners {
    fn configure(&mut self, _: &Process, builder: Builder) -> Builder {
        builder.sasl(Arc::new(ExpiringTicket::default())).default_acl(&Acl::open())
    }

    fn start(&mut self, process: Process, client: Client) {
        let waiting = process.clone();
        process.spawn(async move {
            // A cut may fail the call. The client may then own the node all the same.
            _ = client.create("/owner-", "").mode(CreateMode::EphemeralSequential).await;
            waiting.reached(sim::Phase::Leaving).await;
        });
    }
}

/// [`Mixed`], but each client has an `ExpiringTicket`, and makes no call before its first
/// disconnect. So it sends none of its creates until its logins succeed again.
struct LateMixed;

impl Workload for LateMixed {
    fn name(&self) -> &'static str {
        "late-mixed"
    }

    fn begin(&self, rng: Rng) -> Box<dyn Application> {
        Box::new(StartsDisconnected(Rc::new(RefCell::new(Mixed.begin(rng)))))
    }
}

struct StartsDisconnected(Rc<RefCell<Box<dyn Application>>>);

impl Application for StartsDisconnected {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        Owners.configure(process, builder)
    }

    fn start(&mut self, process: Process, client: Client) {
        let application = self.0.clone();
        let waiting = process.clone();
        let mut states = client.states();
        let suspended = async move { while !matches!(states.next().await, Some(State::Suspended { .. }) | None) {} };
        process.spawn(async move {
            tokio::select! {
                biased;
                () = waiting.reached(sim::Phase::Leaving) => {}
                () = suspended => application.borrow_mut().start(waiting.clone(), client),
            }
        });
    }
}

#[test]
fn a_client_may_let_its_session_expire_after_its_logins_have_kept_failing() {
    let mut config = Config::default();
    config.faults = Faults::NONE.with(Fault::Cut);

    let runs = (0..10).map(|seed| sim::run(seed, &config, &Owners).unwrap_or_else(|failure| panic!("{failure}")));

    assert!(runs.map(|report| report.coverage.get("exception", EXCEPTION)).sum::<u64>() > 0);
}

#[test]
fn a_failed_login_does_not_oblige_a_client_to_dial_fast_again() {
    let run = |seed| sim::run(seed, &Config::default(), &Owners).unwrap_or_else(|failure| panic!("{failure}"));

    assert!((0..200).map(run).any(|report| report.coverage.get("exception", "slow dials after a failed login") > 0));
}

#[test]
fn an_ephemeral_create_that_was_never_sent_lets_a_client_stay_away_too() {
    let mut config = Config::default();
    config.faults = Faults::NONE.with(Fault::Cut);

    let runs = (0..30).map(|seed| sim::run(seed, &config, &LateMixed).unwrap_or_else(|failure| panic!("{failure}")));

    assert!(runs.map(|report| report.coverage.get("exception", EXCEPTION)).sum::<u64>() > 0);
}
