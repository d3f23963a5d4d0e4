//! The client stays consistent when user code re-enters it from a waker, panics, or calls it from
//! many threads.

use std::{panic::resume_unwind, task::Wake, thread};

use allocation_counter::measure;
use zk_proto::{
    request::{InvalidRequest, Request, WatchKind, Watched},
    session::WatchedEventKind,
    wire::{DecodeError, Decoder, Encoder},
};

use crate::prelude::*;

/// A waker that uses the client and owns a request.
struct ReentrantWaker {
    client: Client,
    requests: Mutex<Vec<ResponseFuture<(Bytes, Stat)>>>,
}

impl Wake for ReentrantWaker {
    fn wake(self: Arc<Self>) {
        let request = self.client.get_data("/from-the-waker").send();
        self.requests.lock().unwrap().push(request);
    }
}

/// The client must release its mutex before it calls a waker. Otherwise, a waker that sends a
/// request would deadlock.
#[test]
fn a_waker_may_use_the_client() {
    let (mut server, client) = ScriptedServer::connected();
    let reentrant = Arc::new(ReentrantWaker { client: client.clone(), requests: Mutex::default() });
    let waker = Waker::from(reentrant.clone());
    let mut request = Box::pin(client.get_data("/a").into_future());
    assert!(request.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    server.run_until_idle();

    server.answer(&data_reply("x"));

    assert_eq!(server.pending_paths(), ["/from-the-waker"]);
    assert_matches!(request.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(_)));
    // Cancel the waker's request, which the server never answers.
    reentrant.requests.lock().unwrap().clear();
}

struct RequestOwningWaker(
    #[expect(dead_code, reason = "it is there to be dropped")] Mutex<ResponseFuture<(Bytes, Stat)>>,
);

#[expect(clippy::manual_noop_waker, reason = "the waker owns a request")]
impl Wake for RequestOwningWaker {
    fn wake(self: Arc<Self>) {}
}

fn waker_owning_read(client: &Client, path: &str) -> Waker {
    let read = client.get_data(path).send();
    Waker::from(Arc::new(RequestOwningWaker(Mutex::new(read))))
}

/// Dropping a request's future locks the client's mutex, to cancel the request if it is unsent. So
/// the client would deadlock if it dropped a waker that owns such a future under that mutex.
#[test]
fn a_waker_may_own_a_request_and_be_dropped_by_the_client() {
    let (mut server, client) = ScriptedServer::connected();
    let mut request = Box::pin(client.get_data("/a").into_future());
    let mut poll_with = |waker: &Waker| request.as_mut().poll(&mut Context::from_waker(waker)).is_pending();

    // The second poll replaces the first waker. The client drops that waker, which cancels its
    // unsent read of "/1".
    assert!(poll_with(&waker_owning_read(&client, "/1")));
    assert!(poll_with(&waker_owning_read(&client, "/2")));
    server.run_until_idle();
    assert_eq!(server.pending_paths(), ["/a", "/2"]);

    // The reply to "/a" makes the client call and drop the second waker. Its read of "/2" is
    // already in flight, and so stays pending on the server.
    server.answer(&data_reply("x"));

    // Dropping the read of "/b" also drops its waker, which owns the read of "/3". Neither is sent.
    let mut other = Box::pin(client.get_data("/b").into_future());
    let waker = waker_owning_read(&client, "/3");
    assert!(other.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    drop(waker);
    drop(other);

    server.run_until_idle();
    assert_eq!(server.pending_paths(), ["/2"]);
}

#[derive(Clone, Copy)]
enum PanickingRequest {
    InPath,
    InEncode,
}

impl Request for PanickingRequest {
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

impl Watched for PanickingRequest {
    fn kind(&self) -> WatchKind {
        WatchKind::Data
    }

    fn path(&self) -> &str {
        match self {
            Self::InPath => resume_unwind(Box::new(())),
            Self::InEncode => "/half",
        }
    }
}

/// A panic in `encode` must not leave half a frame in the send queue, where it would corrupt the
/// next request.
#[test]
fn a_request_that_panics_harms_no_other() {
    let (mut server, client) = ScriptedServer::connected();
    let before = client.get_data("/before").send();

    // `send` encodes the request, so it panics before the future is dropped.
    let panicked = catch_unwind(AssertUnwindSafe(|| drop(client.request(PanickingRequest::InEncode).send())));
    let mut behind = ManualTask::new(client.get_data("/behind"));
    assert!(panicked.is_err() && behind.is_pending());
    server.run_until_idle();

    assert_eq!(server.pending_paths(), ["/before", "/behind"]);
    // Only the later request matters now: the half-encoded frame was just ahead of it.
    drop(before);
    server.answer(&data_reply("before"));
    server.answer(&data_reply("behind"));
    assert_eq!(behind.result().unwrap().0, "behind");
}

#[test]
fn a_request_that_panics_leaks_no_memory() {
    let (_server, client) = ScriptedServer::connected();
    let plain = |panicking: PanickingRequest| drop(client.request(panicking).send());
    let watched = |panicking| drop(client.request_watched(panicking).send());
    let attempts: [(&dyn Fn(PanickingRequest), _); 3] = [
        (&plain, PanickingRequest::InEncode),
        (&watched, PanickingRequest::InPath),
        (&watched, PanickingRequest::InEncode),
    ];

    for (index, (submit, panicking)) in attempts.into_iter().enumerate() {
        let submit_and_catch = || assert!(catch_unwind(AssertUnwindSafe(|| submit(panicking))).is_err());
        // Warm up the client's buffers, so that only leaks are measured.
        submit_and_catch();
        let leaked = measure(|| (0..1000).for_each(|_| submit_and_catch())).bytes_current;
        assert!(leaked <= 0, "attempt {index} leaked {leaked} bytes");
    }
}

#[test]
fn after_a_waker_panics_the_others_are_still_called() {
    struct PanickingWaker;
    impl Wake for PanickingWaker {
        fn wake(self: Arc<Self>) {
            panic!("a bad waker");
        }
    }
    let (mut server, client) = ScriptedServer::connected();
    let mut bad = Box::pin(client.get_data("/a").send());
    let mut good = ManualTask::new(client.get_data("/b").send());
    let waker = Waker::from(Arc::new(PanickingWaker));
    assert!(bad.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    assert!(good.is_pending());
    server.run_until_idle();
    // Both replies arrive in one read, so the driver has both wakers to call when the first panics.
    for request in std::mem::take(&mut server.requests) {
        server.write_reply(request.xid, ErrorCode::Ok, &data_reply("x"));
    }

    let reported = catch_unwind(AssertUnwindSafe(|| server.deliver()));

    assert!(reported.is_err(), "the panic propagates to the driver's caller");
    assert_eq!(good.result().map(|(data, _)| data), Ok("x".into()));
}

fn block_on<F: IntoFuture>(future: F) -> F::Output {
    smol::future::block_on(future.into_future())
}

const THREADS: usize = 4;
const ROUNDS: usize = 500;

/// Reads nodes and sets watches, and drops some of each early. The moduli only vary the mix of
/// calls from round to round.
fn make_mixed_calls(client: &Client) {
    for round in 0..ROUNDS {
        let many: Vec<_> = (0..round % 5).map(|_| client.get_data("/many").send()).collect();
        drop(client.get_data("/dropped").watch().send());
        assert_eq!(block_on(client.get_data("/a")).unwrap().0, "x");
        let (_, _, watcher) = block_on(client.get_data("/watched").watch()).unwrap();
        if round % 2 == 0 {
            assert_eq!(block_on(watcher.changed()).unwrap().kind, WatchedEventKind::NodeDataChanged);
        }
        if round % 7 == 0 {
            drop(block_on(client.add_watch("/tree", AddWatchMode::Persistent)).unwrap());
        }
        for request in many {
            // Ignore the result, because `send` fails if the send queue is full. The unwrapped
            // calls above do not use `send`, and so are queued anyway.
            _ = block_on(request);
        }
    }
}

/// A deadlock or a lost wake-up shows as a hang.
#[test]
fn many_threads_share_a_client() {
    let mut config = config();
    // Any small limits would do: they make the threads overfill the send queue.
    config.limits.backlog_requests = 8;
    config.limits.in_flight_requests = 4;
    let (mut server, client) = ScriptedServer::connected_with(Builder::from_config(config));
    let threads: Vec<_> =
        vec![client; THREADS].into_iter().map(|client| thread::spawn(move || make_mixed_calls(&client))).collect();

    // The last thread to drop its client closes the session.
    let mut is_closed = false;
    while !is_closed {
        server.run_until_idle();
        let mut has_watch = false;
        while let Some(request) = server.requests.pop_front() {
            match request.op {
                OpCode::GetData => {
                    has_watch |= request.path == "/watched";
                    server.write_reply(request.xid, ErrorCode::Ok, &data_reply("x"));
                }
                OpCode::AddWatch => {
                    // ZooKeeper answers even a successful `addWatch` with an `ErrorResponse`.
                    server.write_reply(request.xid, ErrorCode::Ok, &ErrorResponse { err: ErrorCode::Ok })
                }
                OpCode::CloseSession => {
                    is_closed = true;
                    server.write_reply(request.xid, ErrorCode::Ok, &EmptyRecord);
                }
                _ => server.write_reply(request.xid, ErrorCode::Ok, &EmptyRecord),
            }
        }
        if has_watch {
            server.write_event(EventType::NodeDataChanged, "/watched");
        }
        server.deliver();
        thread::yield_now();
    }

    threads.into_iter().for_each(|thread| thread.join().unwrap());
}
