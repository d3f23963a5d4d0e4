//! A write that is not known to be done is an error, which says whether it may have been applied.

use std::cell::Cell;

use crate::prelude::*;

/// The writes under test. Each changes the node `/map/n` from 1 to 2.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Write {
    SetValue,
    UpdateValue,
    SetEntry,
    Add,
    SetNumber,
    UpdateNumber,
    Update,
    Transact,
}

const PATH: &str = "/map/n";

const WRITES: [Write; 8] = [
    Write::SetValue,
    Write::UpdateValue,
    Write::SetEntry,
    Write::Add,
    Write::SetNumber,
    Write::UpdateNumber,
    Write::Update,
    Write::Transact,
];

impl Write {
    async fn run(self, client: &Client) -> Result<(), Error> {
        let two = String::from("2");
        let number = AtomicNumber::new(client, PATH)?.layout(NumberLayout::Decimal);
        let write = async |nodes: &mut Transaction| nodes.write(PATH, "2");
        match self {
            Self::SetValue => SharedValue::new(client, PATH, Utf8)?.set(&two).await.map(drop),
            Self::UpdateValue => SharedValue::new(client, PATH, Utf8)?.update(|_| Some(two.clone())).await.map(drop),
            Self::SetEntry => SharedMap::new(client, "/map", Utf8)?.set("n", &two).await.map(drop),
            Self::Add => number.add(1).await.map(drop),
            Self::SetNumber => number.set(2).await,
            Self::UpdateNumber => number.update(|old| Some(old + 1)).await.map(drop),
            Self::Update => update(client, PATH, |_| Change::set("2")).await.map(drop),
            Self::Transact => transact(client, RetryPolicy::default(), write).await,
        }
    }
}

fn with_each_write(script: impl AsyncFn(&TestEnv, Write)) {
    for write in WRITES {
        println!("{write:?}");
        run_with(
            |builder| builder.request_timeout(5 * SECOND),
            async |env| {
                create_changed_node(&env, PATH, "1").await;
                script(&env, write).await;
            },
        );
    }
}

/// Creates a node at version 1. At version 0, an update's first transaction would be its pin.
async fn create_changed_node(env: &TestEnv, path: &str, data: &str) {
    ensure_path(&env.other_client, path, None).await.unwrap();
    env.other_client.set_data(path, data).await.unwrap();
}

/// Loses the first transaction or its reply. Afterwards, `later` chooses the fault of each request.
fn lose_write_and_then(env: &TestEnv, loss: Lost, mut later: impl FnMut(OpCode) -> Option<Fault> + 'static) {
    let mut first = Some(Fault::Disconnect(loss));
    env.set_fault_filter(move |_, request| match first {
        Some(_) => first.take_if(|_| request.op == OpCode::Multi),
        None => later(request.op),
    });
}

#[track_caller]
fn assert_lost<T: std::fmt::Debug>(result: Result<T, Error>) -> Error {
    let error = result.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::Lost, "{error}");
    assert!(!error.is_certainly_not_applied());
    error
}

#[test]
fn a_write_during_an_outage_gives_up_and_is_never_applied() {
    with_each_write(async |env, write| {
        let error = env.while_disconnected(write.run(&env.client)).await.unwrap_err();
        env.wait_for_retries().await;

        assert_eq!(*error.kind(), ErrorKind::GaveUp, "{error}");
        assert!(error.is_certainly_not_applied() && error.is_transient());
        assert_eq!(env.data(PATH).unwrap(), "1");
        assert_eq!(write.run(&env.client).await, Ok(()));
        assert_eq!(env.data(PATH).unwrap(), "2");
    });
}

#[test]
fn a_write_that_an_outage_interrupts_is_lost() {
    for (loss, stored) in [(Lost::Request, "1"), (Lost::Reply, "2")] {
        with_each_write(async |env, write| {
            let network = env.clone();
            env.set_fault_filter(move |_, request| {
                (request.op == OpCode::Multi).then(|| {
                    network.cut_network();
                    Fault::Disconnect(loss)
                })
            });

            assert_lost(write.run(&env.client).await);
            assert_eq!(env.data(PATH).unwrap(), stored);
        });
    }
}

/// Another client could have written the same data.
#[test]
fn an_applied_write_whose_reply_is_lost_is_not_applied_again() {
    with_each_write(async |env, write| {
        env.disconnect_at_next(OpCode::Multi, Lost::Reply);

        assert_lost(write.run(&env.client).await);
        assert_eq!(env.server().node(PATH).unwrap().stat.version, 2);
    });
}

#[test]
fn a_refused_read_after_a_lost_reply_does_not_claim_that_nothing_was_applied() {
    for code in [ErrorCode::NoAuth, ErrorCode::ThrottledOp] {
        with_each_write(async |env, write| {
            lose_write_and_then(env, Lost::Reply, move |op| {
                matches!(op, OpCode::GetData | OpCode::Exists).then_some(Fault::Refuse(code))
            });

            assert_lost(write.run(&env.client).await);
            assert_eq!(env.data(PATH).unwrap(), "2");
        });
    }
}

#[test]
fn a_refused_retry_of_a_write_that_was_never_applied_returns_the_refusal() {
    with_each_write(async |env, write| {
        let refusal = Fault::RefuseEntry(0, ErrorCode::QuotaExceeded);
        lose_write_and_then(env, Lost::Request, move |op| (op == OpCode::Multi).then_some(refusal));

        let error = write.run(&env.client).await.unwrap_err();

        assert_eq!(error.code(), Some(ErrorCode::QuotaExceeded), "{error}");
        assert_eq!(env.data(PATH).unwrap(), "1");
    });
}

/// With `AtLeastOnce`, an update runs again although its first attempt may have been applied.
#[test]
fn a_failed_retry_of_a_write_that_may_be_applied_is_lost_and_names_the_later_error() {
    let refusals = [
        (Fault::RefuseEntry(0, ErrorCode::QuotaExceeded), ErrorKind::Server(ErrorCode::QuotaExceeded)),
        (Fault::Refuse(ErrorCode::ThrottledOp), ErrorKind::GaveUp),
    ];
    for (refusal, later) in refusals {
        for is_addition in [false, true] {
            run(async |env| {
                create_changed_node(&env, "/n", "1").await;
                lose_write_and_then(&env, Lost::Reply, move |op| (op == OpCode::Multi).then_some(refusal));
                let number = AtomicNumber::new(&env.client, "/n").unwrap().layout(NumberLayout::Decimal);
                let number = number.effect(Effect::AtLeastOnce).retry(RetryPolicy::default().deadline(5 * SECOND));

                let result = if is_addition { number.add(1).await } else { number.update(|old| Some(old + 1)).await };

                let error = assert_lost(result);
                // An addition whose own deadline passes has seen no error of the shared write.
                if !is_addition || later != ErrorKind::GaveUp {
                    assert!(error.to_string().contains(&later.to_string()), "{error}");
                }
                assert_eq!(env.data("/n").unwrap(), "2");
            });
        }
    }
}

#[test]
fn a_retry_that_declines_or_overflows_because_of_its_own_lost_write_is_lost() {
    run(async |env| {
        let number = AtomicNumber::new(&env.client, "/n").unwrap().effect(Effect::AtLeastOnce);
        create_changed_node(&env, "/n", "").await;
        number.set(0).await.unwrap();

        env.disconnect_at_next(OpCode::Multi, Lost::Reply);
        assert_lost(number.compare_and_set(0, i64::MAX - 1).await);
        env.disconnect_at_next(OpCode::Multi, Lost::Reply);
        assert_lost(number.add(1).await);

        assert_eq!(number.get().await, Ok(i64::MAX));
    });
}

#[test]
fn an_error_of_the_function_after_a_lost_write_is_lost() {
    run(async |env| {
        create_changed_node(&env, "/n", "old").await;
        env.disconnect_at_next(OpCode::Multi, Lost::Reply);
        let is_first = Cell::new(true);
        let change = |_: Option<&Found>| {
            if is_first.replace(false) { Ok(Change::set("new")) } else { Err(Error::from(ErrorKind::Overflow)) }
        };

        assert_lost(Update::new(&env.client, "/n").unwrap().effect(Effect::AtLeastOnce).try_run(change).await);
        assert_eq!(env.data("/n").unwrap(), "new");
    });
}

#[test]
fn a_write_whose_condition_fails_is_declined() {
    run(async |env| {
        let number = AtomicNumber::new(&env.client, "/number").unwrap();
        let value = SharedValue::new(&env.client, "/value", Count).unwrap();
        let outdated = value.synced().await.unwrap();
        value.set(&1).await.unwrap();

        let errors = [
            number.update(|_| None).await.unwrap_err(),
            number.compare_and_set(1, 2).await.unwrap_err(),
            value.update(|_| None).await.unwrap_err(),
            value.compare_and_set(&outdated, &2).await.unwrap_err(),
            update(&env.client, "/missing", |_| Change::Delete).await.unwrap_err(),
        ];

        for error in errors {
            assert_eq!(*error.kind(), ErrorKind::Declined, "{error}");
        }
    });
}

#[test]
fn a_write_that_promises_a_state_returns_whether_it_has_changed_anything() {
    run(async |env| {
        let value = SharedValue::new(&env.client, "/value", Count).unwrap();
        let map = SharedMap::new(&env.client, "/map", Count).unwrap();

        assert_eq!([value.set_if_missing(&1).await, value.set_if_missing(&2).await], [Ok(true), Ok(false)]);
        assert_eq!([map.set_if_missing("a", &1).await, map.set_if_missing("a", &2).await], [Ok(true), Ok(false)]);
        assert_eq!([map.remove("a").await, map.remove("a").await], [Ok(true), Ok(false)]);
        assert_eq!(value.synced().await.unwrap().value(), Some(&1));
    });
}
