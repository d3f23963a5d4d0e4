//! `synced` returns a view that is as new as every reply that the client has received.

use std::assert_matches;

use crate::{prelude::*, support::recipes::settings};

/// A view of the text at `/t/n`.
enum Reader {
    Node(NodeCache),
    Children(ChildrenCache),
    Tree(TreeCache),
    Value(SharedValue<Utf8>),
    Map(SharedMap<Utf8>),
}

type NewReader = fn(&Client) -> Reader;

const READERS: [NewReader; 6] = [
    |client| Reader::Node(NodeCache::new(client, "/t/n").unwrap()),
    |client| Reader::Children(ChildrenCache::new(client, "/t").unwrap()),
    |client| Reader::Tree(TreeCache::new(client, "/t").unwrap()),
    |client| Reader::Tree(TreeCache::builder(client, "/t").unwrap().watch_each_node().start()),
    |client| Reader::Value(SharedValue::new(client, "/t/n", Utf8).unwrap()),
    |client| Reader::Map(SharedMap::new(client, "/t", Utf8).unwrap()),
];

impl Reader {
    /// Calls `synced`, and returns the view's text.
    async fn read(&self) -> Result<String, Error> {
        let text = |data: &Bytes| String::from_utf8_lossy(data).into_owned();
        Ok(match self {
            Self::Node(cache) => text(cache.synced().await?.data().unwrap()),
            Self::Children(cache) => text(&cache.synced().await?.get("n")?.unwrap().data),
            Self::Tree(cache) => text(&cache.synced().await?.get("/t/n")?.unwrap().data),
            Self::Value(value) => value.synced().await?.value().unwrap().clone(),
            Self::Map(map) => map.synced().await?.get("n")?.unwrap().clone(),
        })
    }
}

/// Runs a script for each reader, after the reader has loaded the text "0".
fn with_each(script: impl AsyncFn(&TestEnv, Reader, NewReader)) {
    for (index, &new_reader) in READERS.iter().enumerate() {
        println!("reader {index}");
        run(async |env| {
            env.other_client.create("/t/n", b"0").parents().await.unwrap();
            let reader = new_reader(&env.client);
            assert_eq!(reader.read().await.unwrap(), "0");
            env.wait_for_retries().await;
            script(&env, reader, new_reader).await;
        });
    }
}

#[test]
fn two_clients_that_add_under_a_lock_lose_no_addition() {
    for additions_per_turn in [1, 10] {
        with_each(async |env, reader, new_reader| {
            // Replies arrive one at a time, so that a view can lag behind the reply to a write.
            env.deliver_frames_singly();
            env.limit_replies_per_second(1_000);
            let add_50 = async |client: &Client, reader: Reader| {
                let lock = Lock::new(client, "/lock").unwrap();
                for _ in 0..50 / additions_per_turn {
                    let guard = lock.acquire().await.unwrap();
                    for _ in 0..additions_per_turn {
                        let old: u32 = reader.read().await.unwrap().parse().unwrap();
                        guard.transaction().set_data("/t/n", (old + 1).to_string(), None).await.unwrap();
                    }
                    guard.release().await.unwrap();
                }
            };

            zip(add_50(&env.client, reader), add_50(&env.other_client, new_reader(&env.other_client))).await;

            assert_eq!(env.data("/t/n").unwrap(), "100");
        });
    }
}

#[test]
fn a_read_of_an_unchanged_view_costs_no_request_and_no_time() {
    with_each(async |env, reader, _| {
        let requests = env.requests().len();

        let took = timed(env, async { reader.read().await.unwrap() }).await;

        assert_eq!((took, env.requests().len()), (Duration::ZERO, requests));
    });
}

#[test]
fn a_read_needs_the_driver_only_if_the_client_has_received_something() {
    use futures_util::FutureExt;

    with_each(async |env, reader, _| {
        reader.read().await.unwrap();
        assert_eq!(reader.read().now_or_never(), Some(Ok("0".into())));

        env.limit_replies_per_second(100);
        env.client.set_data("/t/n", b"1").await.unwrap();

        // A cancelled call does not count as having caught up.
        for _ in 0..2 {
            assert_eq!(reader.read().now_or_never(), None);
        }
        assert_eq!(reader.read().await.unwrap(), "1");
    });
}

#[test]
fn a_read_after_a_reconnect_waits_for_the_reload() {
    for expires in [false, true] {
        with_each(async |env, reader, _| {
            env.limit_replies_per_second(10);
            env.while_disconnected(async {
                env.other_client.set_data("/t/n", b"1").await.unwrap();
                if expires {
                    env.expire(&env.client);
                }
            })
            .await;
            env.client.connected().await.unwrap();

            assert_eq!(reader.read().await.unwrap(), "1");
        });
    }
}

#[test]
fn synced_waits_through_an_outage() {
    with_each(async |env, reader, _| {
        env.cut_network();
        env.sleep_ms(1).await;
        env.other_client.set_data("/t/n", b"1").await.unwrap();

        let read = env.expect_blocked(env.spawn(async move { reader.read().await })).await;
        env.heal_network();

        assert_eq!(read.await.unwrap(), "1");
    });
}

/// The old view would lack a write that the client has confirmed.
#[test]
fn synced_waits_through_a_short_outage_if_a_read_was_pending() {
    with_each(async |env, reader, _| {
        env.set_fault_filter(|_, request| (request.op == OpCode::GetData).then_some(Fault::StopAnswering));
        env.client.set_data("/t/n", b"1").await.unwrap();
        env.sleep_ms(1).await;
        env.cut_network();
        env.sleep_ms(1).await;

        let read = env.expect_blocked(env.spawn(async move { reader.read().await })).await;
        env.clear_fault_filter();
        env.heal_network();

        assert_eq!(read.await.unwrap(), "1");
    });
}

#[test]
fn synced_fails_after_a_later_refusal_and_after_the_end_of_the_client() {
    with_each(async |env, reader, _| {
        env.while_disconnected(async {
            let is_single_node = matches!(reader, Reader::Node(_) | Reader::Value(_));
            env.forbid(if is_single_node { "/t/n" } else { "/t" }, Perms::READ).await;
        })
        .await;
        env.wait_for_retries().await;
        assert_eq!(reader.read().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
    });
    with_each(async |env, reader, _| {
        env.client.close().await.unwrap();
        assert_matches!(reader.read().await.unwrap_err().kind(), ErrorKind::Ended { .. });
    });
}

#[test]
fn a_subscriber_is_synced_with_the_release_that_its_client_has_published() {
    run(async |env| {
        let releases = ConfigReleases::new(&env.client, "/config", RawSettings).unwrap();
        let followed = releases.follow().unwrap();
        env.limit_replies_per_second(100);

        for value in ["first", "second", "third"] {
            releases.publish(&settings(value)).await.unwrap();
            assert_eq!(followed.synced().await.unwrap().value(), Some(&settings(value)));
        }

        env.wait_for_retries().await;
        let in_outage = env
            .while_disconnected(async {
                env.sleep_ms(1).await;
                env.timeout_ms(60_000, followed.synced()).await
            })
            .await;
        assert!(in_outage.is_none());
    });
}
