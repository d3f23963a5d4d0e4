//! A local read fails until its view has loaded, so that no node looks missing by mistake.

use zk_proto::recipes::discovery::{Discovery, ServiceInstance, Strategy};

use crate::{
    prelude::*,
    support::{hidden_nodes::run_on_3_8_and_3_9, recipes::settings},
};

type Results = Vec<(&'static str, Result<(), Error>)>;

/// Creates the nodes that [`start_views`] reads.
async fn create_nodes(env: &TestEnv) {
    let other = &env.other_client;
    other.create("/t/one", ServiceInstance::new("t", "one").to_json()).parents().await.unwrap();
    ConfigReleases::new(other, "/config", RawSettings).unwrap().publish(&settings("first")).await.unwrap();
}

/// Starts a view of each kind. Returns a function that makes all their local reads.
fn start_views(client: &Client) -> impl Fn() -> Results + use<> {
    let node = NodeCache::new(client, "/t/one").unwrap();
    let children = ChildrenCache::new(client, "/t").unwrap();
    let tree = TreeCache::new(client, "/t").unwrap();
    let value = SharedValue::new(client, "/t/one", Utf8).unwrap();
    let map = SharedMap::new(client, "/t", Utf8).unwrap();
    let release = ConfigReleases::new(client, "/config", RawSettings).unwrap().follow().unwrap();
    let members = Group::new(client, "/t").unwrap().members().unwrap();
    let directory = Discovery::new(client, "/").unwrap().directory("t").unwrap();
    let provider = directory.provider(Strategy::RoundRobin);
    let observation = LeaderObserver::new(client, "/t").unwrap().observe();

    macro_rules! results {
        ($($read:expr),* $(,)?) => { vec![$((stringify!($read), $read.map(drop))),*] };
    }
    move || {
        results![
            node.snapshot(),
            children.snapshot(),
            children.get("one"),
            tree.snapshot(),
            tree.get("/t/one"),
            tree.children("/t"),
            value.current(),
            map.current(),
            release.current(),
            members.snapshot(),
            directory.snapshot(),
            provider.pick(),
            provider.pick_for("key"),
            provider.all(),
            observation.leader(),
            observation.now().leader(),
        ]
    }
}

#[track_caller]
fn assert_all(results: Results, expected: Result<(), ErrorKind>) {
    let expected = expected.map_err(Error::from);
    for (read, result) in results {
        assert_eq!(result, expected, "{read}");
    }
}

#[test]
fn local_reads_fail_before_the_load_and_succeed_in_a_later_outage() {
    run(async |env| {
        create_nodes(&env).await;
        let read_all = start_views(&env.client);
        assert_all(read_all(), Err(ErrorKind::NotLoaded));

        env.wait_for_retries().await;
        assert_all(read_all(), Ok(()));

        env.cut_network();
        env.wait_for_retries().await;
        // An observer does not name a leader without a connection.
        assert_all(read_all().into_iter().filter(|(read, _)| !read.starts_with("observation")).collect(), Ok(()));
    });
}

#[test]
fn views_that_start_during_an_outage_load_after_it() {
    run(async |env| {
        create_nodes(&env).await;
        env.cut_network();
        let read_all = start_views(&env.client);
        env.wait_for_retries().await;
        assert_all(read_all(), Err(ErrorKind::NotLoaded));

        env.connect().await;
        env.wait_for_retries().await;
        assert_all(read_all(), Ok(()));
    });
}

#[test]
fn local_reads_fail_with_the_refusal_of_their_load_until_it_succeeds() {
    run_on_3_8_and_3_9(async |env| {
        create_nodes(env).await;
        let paths = ["/t", "/t/one", "/config/current"];
        for path in paths {
            env.hide_by_acl(path).await;
        }
        let read_all = start_views(&env.client);
        env.wait_for_retries().await;
        assert_all(read_all(), Err(ErrorKind::Server(ErrorCode::NoAuth)));

        for path in paths {
            env.unhide(path).await;
        }
        // Longer than the longest back-off.
        env.sleep_ms(70_000).await;
        assert_all(read_all(), Ok(()));
    });
}

/// `NotLoaded` is transient, so a program would retry for ever.
#[test]
fn local_reads_of_a_view_that_can_never_load_report_the_end_of_the_client() {
    run(async |env| {
        env.client.close().await.unwrap();
        let read_all = start_views(&env.client);
        env.sleep_ms(1).await;

        assert_all(read_all(), Err(ErrorKind::Ended { end: End::Closed, sent: Sent::No }));
    });
}

#[test]
fn when_does_not_see_an_unloaded_node_as_missing() {
    run_on_3_8_and_3_9(async |env| {
        env.other_client.create("/a", b"data").await.unwrap();
        let first_view = async || NodeCache::new(&env.client, "/a")?.when(|view| Some(view.data().cloned())).await;
        assert_eq!(first_view().await, Ok(Some("data".into())));

        env.hide_by_acl("/a").await;
        assert_eq!(first_view().await, Err(ErrorKind::Server(ErrorCode::NoAuth).into()));
    });
}
