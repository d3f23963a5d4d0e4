//! Code of the caller that runs inside the client: wakers, and requests that panic.

use std::{
    future::{Future, IntoFuture},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{Arc, Mutex},
    task::{Context, Poll, Wake, Waker},
};

use allocation_counter::measure;
use bytes::Bytes;
use zk_proto::{
    client::{Client, ResponseFuture},
    code::{ErrorCode, OpCode},
    record::Stat,
    request::{InvalidRequest, Request, WatchKind, Watched},
    wire::{DecodeError, Decoder, Encoder},
};

use crate::support::{Task, World, data};

/// A waker that uses the client and owns a request.
struct Reentrant {
    client: Client,
    made: Mutex<Vec<ResponseFuture<(Bytes, Stat)>>>,
}

impl Wake for Reentrant {
    fn wake(self: Arc<Self>) {
        let request = self.client.get_data("/from-the-waker").send();
        self.made.lock().unwrap().push(request);
    }
}

#[test]
fn a_waker_may_use_the_client() {
    let (mut world, client) = World::connected();
    let reentrant = Arc::new(Reentrant { client: client.clone(), made: Mutex::default() });
    let waker = Waker::from(reentrant.clone());
    let mut request = Box::pin(client.get_data("/a").into_future());
    assert!(request.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    world.turn();

    world.answer(&data("x"));

    assert_eq!(world.paths(), ["/from-the-waker"]);
    assert!(matches!(request.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(_))));
    reentrant.made.lock().unwrap().clear();
}

/// A waker that owns a request, which is dropped with it.
struct Owner(#[expect(dead_code, reason = "it is there to be dropped")] Mutex<ResponseFuture<(Bytes, Stat)>>);

impl Wake for Owner {
    fn wake(self: Arc<Self>) {}
}

#[test]
fn a_waker_may_own_a_request_and_be_dropped_by_the_client() {
    let (mut world, client) = World::connected();
    let mut request = Box::pin(client.get_data("/a").into_future());
    let mut poll_with = |waker: &Waker| request.as_mut().poll(&mut Context::from_waker(waker)).is_pending();

    // One waker is replaced, one is called, and one is dropped with its request.
    assert!(poll_with(&Waker::from(Arc::new(Owner(Mutex::new(client.get_data("/1").send()))))));
    assert!(poll_with(&Waker::from(Arc::new(Owner(Mutex::new(client.get_data("/2").send()))))));
    world.turn();
    assert_eq!(world.paths(), ["/a", "/2"]);
    world.answer(&data("x"));
    let mut other = Box::pin(client.get_data("/b").into_future());
    let waker = Waker::from(Arc::new(Owner(Mutex::new(client.get_data("/3").send()))));
    assert!(other.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    drop(waker);
    drop(other);

    world.turn();
    assert_eq!(world.paths(), ["/2"]);
}

/// A request that panics in its own code.
#[derive(Clone, Copy)]
enum Panicking {
    InPath,
    InEncode,
}

impl Request for Panicking {
    type Reply = ();

    fn op(&self) -> OpCode {
        OpCode::Sync
    }

    fn validate(&self) -> Result<(), InvalidRequest> {
        Ok(())
    }

    fn encode(&self, out: &mut Encoder<'_>) {
        out.text("/half");
        // A panic without a message.
        resume_unwind(Box::new(()));
    }

    fn decode(_: &mut Decoder) -> Result<(), DecodeError> {
        Ok(())
    }
}

impl Watched for Panicking {
    fn kind(&self) -> WatchKind {
        WatchKind::Persistent
    }

    fn path(&self) -> &str {
        match self {
            Self::InPath => resume_unwind(Box::new(())),
            Self::InEncode => "/half",
        }
    }
}

#[test]
fn a_request_that_panics_harms_no_other() {
    let (mut world, client) = World::connected();
    let before = client.get_data("/before").send();

    let panicked = catch_unwind(AssertUnwindSafe(|| client.request(Panicking::InEncode).send().detach()));
    let mut behind = Task::new(client.get_data("/behind"));
    assert!(panicked.is_err() && behind.is_pending());
    world.turn();

    assert_eq!(world.paths(), ["/before", "/behind"]);
    drop(before);
    world.answer(&data("before"));
    world.answer(&data("behind"));
    assert_eq!(behind.result().unwrap().0, "behind");
}

#[test]
fn a_request_that_panics_leaves_nothing_behind() {
    let (_world, client) = World::connected();
    let plain = |_| client.request(Panicking::InEncode).send().detach();
    let watched = |panicking| client.request_watched(panicking).send().detach();
    let attempts: [(&dyn Fn(Panicking), _); 3] =
        [(&plain, Panicking::InEncode), (&watched, Panicking::InPath), (&watched, Panicking::InEncode)];

    for (index, (make, panicking)) in attempts.into_iter().enumerate() {
        let panic = || assert!(catch_unwind(AssertUnwindSafe(|| make(panicking))).is_err());
        panic();
        let kept = measure(|| (0..1000).for_each(|_| panic())).bytes_current;
        assert!(kept <= 0, "attempt {index}: {kept} bytes are kept");
    }
}

#[test]
fn after_a_waker_panics_the_others_are_still_called() {
    struct Bad;
    impl Wake for Bad {
        fn wake(self: Arc<Self>) {
            panic!("a bad waker");
        }
    }
    let (mut world, client) = World::connected();
    let mut bad = Box::pin(client.get_data("/a").send());
    let mut good = Task::new(client.get_data("/b").send());
    let waker = Waker::from(Arc::new(Bad));
    assert!(bad.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    assert!(good.is_pending());
    world.turn();
    for asked in std::mem::take(&mut world.asked) {
        world.write_reply(asked.xid, ErrorCode::Ok, &data("x"));
    }

    let reported = catch_unwind(AssertUnwindSafe(|| world.deliver()));

    assert!(reported.is_err(), "the panic goes on to whoever drives");
    assert_eq!(good.result().map(|(data, _)| data), Ok("x".into()));
}
