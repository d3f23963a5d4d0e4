//! SASL through the client: steps that the application or the driver makes later.

use smol::channel::{Receiver, Sender, unbounded};
use zk_proto::{
    LinkId,
    sasl::{Factory, Mechanism, SaslFailure, Step, Work},
    session::AuthFailure,
};

use crate::prelude::*;

#[derive(Debug)]
struct Deferring;

impl Factory for Deferring {
    fn start(&self, _: &zk_proto::Server, _: [u8; 16]) -> Box<dyn Mechanism> {
        Box::new(Self)
    }
}

impl Mechanism for Deferring {
    fn step(&mut self, token: Option<Bytes>) -> Step {
        if token.is_some() { Step::Done } else { Step::Deferred }
    }
}

#[test]
fn the_application_answers_a_deferred_sasl_step_through_the_client() {
    let builder = Builder::from_config(config()).sasl(Arc::new(Deferring));
    let (mut world, client) = World::of(builder);
    let mut challenge = Task::pending(client.next_challenge());
    world.connect(SESSION);

    let challenge = challenge.result().unwrap();
    assert_eq!(challenge.token.0, None);
    client.answer_sasl(challenge.link, Step::Send("token".into()));
    world.turn();

    assert_eq!(world.ops(), [OpCode::Sasl]);
    world.answer(&zk_proto::record::SetSaslResponse { token: b"done".to_vec().into() });
    assert!(matches!(client.state(), State::Connected { .. }));
}

#[test]
fn a_sasl_step_may_fail() {
    let builder = Builder::from_config(config()).sasl(Arc::new(Deferring));
    let (mut world, client) = World::of(builder);
    world.connect(SESSION);
    let link: LinkId = now(client.next_challenge()).unwrap().link;

    client.answer_sasl(link, Step::Fail(SaslFailure("no ticket".into())));

    let failure = AuthFailure::Mechanism(SaslFailure("no ticket".into()));
    assert_eq!(client.auth_failure(), Some(failure.clone()));
    assert_eq!(now(client.connected()), Err(failure.into()));
    assert_eq!(now(client.next_challenge()), None);
}

/// A mechanism with slow steps: each completes when the test signals it.
#[derive(Clone, Debug)]
struct Slow(Receiver<Step>);

fn with_slow_steps() -> (World, Client, Sender<Step>) {
    let (steps, receiver) = unbounded();
    let (world, client) = World::connected_with(Builder::from_config(config()).sasl(Arc::new(Slow(receiver))));
    (world, client, steps)
}

impl Factory for Slow {
    fn start(&self, _: &zk_proto::Server, _: [u8; 16]) -> Box<dyn Mechanism> {
        Box::new(self.clone())
    }
}

impl Mechanism for Slow {
    fn step(&mut self, _: Option<Bytes>) -> Step {
        Step::Deferred
    }

    fn deferred(&mut self) -> Option<Work> {
        let steps = self.0.clone();
        Some(Box::pin(async move { steps.recv().await.unwrap() }))
    }
}

#[test]
fn a_mechanism_that_takes_time_is_awaited_by_the_driver() {
    let (mut world, client, steps) = with_slow_steps();
    assert_eq!(world.ops(), []);

    steps.try_send(Step::Send("first".into())).unwrap();
    world.turn();
    assert_eq!(world.ops(), [OpCode::Sasl]);
    world.answer(&zk_proto::record::SetSaslResponse { token: b"go on".to_vec().into() });
    world.turn();
    steps.try_send(Step::SendLast("last".into())).unwrap();
    world.turn();
    assert_eq!(world.ops(), [OpCode::Sasl]);
    world.answer(&zk_proto::record::SetSaslResponse::default());

    assert!(matches!(client.state(), State::Connected { .. }), "{:?}", client.state());
}

#[test]
fn a_deferred_step_that_arrives_after_its_link_was_lost_is_ignored() {
    let (mut world, client, steps) = with_slow_steps();
    world.cut();

    steps.try_send(Step::Fail(SaslFailure("too late".into()))).unwrap();
    world.turn();

    assert_eq!(client.state(), State::Connecting);
    assert_eq!(client.auth_failure(), None);
}
