//! The data that recipes accept, and the node names that they choose.

use crate::prelude::*;

#[test]
fn all_recipes_take_a_string_as_data() {
    let script = async |env: TestEnv| -> Result<(), Box<dyn std::error::Error>> {
        let client = &env.client;
        let host = String::from("host-7");
        let _holders = (
            Lock::new(client, "/a")?.data(&host).acquire().await?,
            RwLock::new(client, "/b")?.data(&host).read().await?,
            MultiLock::new(client, ["/c"])?.data(&host).acquire().await?,
            Semaphore::new(client, "/d", 1)?.data(&host).acquire().await?,
            DoubleBarrier::new(client, "/e", 1)?.data(&host).enter().await?,
            LeaderLatch::new(client, "/f")?.data(&host).campaign(),
            KeptNode::new(client, "/g")?.data(&host).keep(),
        );
        env.wait_for_retries().await;

        let data: Vec<_> = env.ephemerals().iter().map(|path| env.data(path).unwrap()).collect();
        assert_eq!(data, ["host-7"; 7]);
        Ok(())
    };
    run(script).unwrap();
}

/// Starts a recipe before the client has a session. Returns the path that it creates first.
fn first_created_path(session: i64, recipe: impl AsyncFn(&Client)) -> String {
    let (mut server, client) = ScriptedServer::with_builder(Builder::from_config(config()).random_seed([7; 32]));
    let mut running = ManualTask::pending(recipe(&client));
    server.connect(SessionId(session));
    assert!(running.is_pending());
    server.run_until_idle();
    let create = server.requests.iter().find(|request| request.op == OpCode::Create2);
    create.expect("the recipe should send a create").path.clone()
}

#[track_caller]
fn assert_depends_on_session(recipe: impl AsyncFn(&Client) + Copy) {
    let first = first_created_path(1, recipe);
    assert_eq!(first_created_path(1, recipe), first, "the same seed and session should give the same path");
    // Compare session 1 with each id that differs in one bit. Flipping bit 0 would give id 0, which
    // means no session.
    for bit in 1..64 {
        assert_ne!(first_created_path(1 | (1 << bit), recipe), first, "bit {bit}");
    }
}

/// Forked processes may have equal random seeds, so only the session id keeps their names apart.
#[test]
fn names_depend_on_each_bit_of_the_session() {
    assert_depends_on_session(async |client| _ = Lock::new(client, "/a").unwrap().acquire().await);
    assert_depends_on_session(async |client| _ = LeaderLatch::new(client, "/a").unwrap().campaign().gained().await);
    assert_depends_on_session(async |client| _ = DoubleBarrier::new(client, "/a", 2).unwrap().enter().await);
    assert_depends_on_session(async |client| _ = Queue::new(client, "/a").unwrap().put(b"").await);
    assert_depends_on_session(async |client| _ = PriorityQueue::new(client, "/a").unwrap().put(1, b"").await);
    for mode in [KeptMode::Ephemeral, KeptMode::EphemeralSequential, KeptMode::Persistent] {
        assert_depends_on_session(async |client| {
            _ = KeptNode::new(client, "/a/b").unwrap().mode(mode).protected().keep().established().await;
        });
    }
    for layout in [GroupLayout::KazooParty, GroupLayout::KazooShallowParty] {
        assert_depends_on_session(async |client| {
            _ = Group::new(client, "/a").unwrap().layout(layout).join("us", b"").unwrap().joined().await;
        });
    }
}
