//! The [default timeout](crate::support::request_timeout) does not limit the wait for a lock.

use crate::{prelude::*, support::request_timeout::with_request_timeout};

#[test]
fn a_waiter_keeps_its_place_through_an_outage() {
    run_with(with_request_timeout, async |env| {
        let rival = Lock::new(&env.other_client, "/a").unwrap().acquire().await.unwrap();
        let lock = Lock::new(&env.client, "/a").unwrap();
        let outage = async {
            env.sleep_ms(1).await;
            let place = env.children("/a").into_iter().find(|name| !rival.path().ends_with(name)).unwrap();
            let (released, ()) = env.while_disconnected(zip(rival.release(), env.sleep_ms(5_000))).await;
            released.unwrap();
            place
        };

        let (held, place) = zip(lock.acquire(), outage).await;

        assert_eq!(held.unwrap().path(), format!("/a/{place}"));
    });
}
