//! The client refuses writes that would expose data, lose it, or lock its owner out.

use zk_proto::request::InvalidRequest;

use crate::prelude::*;

fn logged_in(builder: Builder) -> Builder {
    builder.auth(AuthInfo::digest("anna", "secret"))
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, reason: InvalidRequest) {
    assert_eq!(result.unwrap_err(), ErrorKind::Invalid(Box::new(reason)).into());
}

#[test]
fn a_client_with_credentials_creates_no_node_without_a_named_acl() {
    run_with(logged_in, async |env| {
        let client = &env.client;
        let needed = || InvalidRequest::AclNeeded;

        assert_refused(client.create("/a", b"").await, needed());
        assert_refused(client.create("/a/b", b"").parents().await, needed());
        assert_refused(client.multi().create("/a", b"").await, needed());
        assert_refused(ensure_path(client, "/a", None).await, needed());
        assert_refused(update(client, "/a", |_| Change::set("")).await, needed());
        assert_refused(Lock::new(client, "/a").unwrap().acquire().await, needed());
        assert_refused(LeaderLatch::new(client, "/a").unwrap().campaign().gained().await, needed());
        assert_refused(WorkQueue::new(client, "/a").unwrap().put(b"").await, needed());

        assert_eq!(env.acls_by_path().len(), 0);
    });
}

#[test]
fn a_client_with_credentials_needs_no_acl_to_use_existing_nodes() {
    run_with(logged_in, async |env| {
        Queue::new(&env.other_client, "/q").unwrap().put(b"item").await.unwrap();
        env.other_client.create("/a", b"").await.unwrap();

        ensure_path(&env.client, "/a", None).await.unwrap();
        update(&env.client, "/a", |_| Change::set("new")).await.unwrap();
        let taken = Queue::new(&env.client, "/q").unwrap().take().await.unwrap();

        assert_eq!(taken.into_item().data(), "item");
    });
}

#[test]
fn a_protected_work_queue_stays_protected_when_it_drains() {
    run_with(
        |builder| logged_in(builder).default_acl(&Acl::creator_all()),
        async |env| {
            let queue = WorkQueue::new(&env.client, "/q").unwrap();
            for _ in 0..2 {
                queue.put(b"job").await.unwrap();
                let stranger = WorkQueue::new(&env.other_client, "/q").unwrap().put(b"planted").await;
                assert_eq!(stranger.unwrap_err().code(), Some(ErrorCode::NoAuth));
                queue.take().await.unwrap().ack().await.unwrap();
                // The server deletes the empty containers.
                env.sleep_ms(130_000).await;
            }
        },
    );
}

#[test]
fn no_recipe_stores_data_in_the_container_of_a_lock() {
    run(async |env| {
        let _guard = Lock::new(&env.other_client, "/a").unwrap().acquire().await.unwrap();
        let client = &env.client;
        let refused = Error::from(ErrorKind::NotWritable("/a".into()));

        assert_eq!(AtomicNumber::new(client, "/a").unwrap().add(1).await, Err(refused.clone()));
        assert_eq!(SharedValue::new(client, "/a", Utf8).unwrap().set(&"x".into()).await, Err(refused.clone()));
        let write = async |nodes: &mut Transaction| nodes.write("/a", "x");
        assert_eq!(transact(client, RetryPolicy::default(), write).await, Err(refused.clone()));
        assert_eq!(client.set_data("/a", b"x").await, Err(ErrorKind::Server(ErrorCode::NoAuth).into()));

        assert_eq!(refused.code(), Some(ErrorCode::NoAuth));
        assert!(refused.to_string().contains("may belong to a lock or another recipe"), "{refused}");
    });
}

#[test]
fn a_write_to_a_read_only_node_gets_the_servers_error() {
    run(async |env| {
        env.client.create("/a", b"").acl(&Acl::read_only()).await.unwrap();

        assert_eq!(
            update(&env.client, "/a", |_| Change::set("x")).await,
            Err(ErrorKind::Server(ErrorCode::NoAuth).into())
        );
    });
}

#[test]
fn a_digest_entry_that_matches_no_client_is_refused() {
    run(async |env| {
        // A hash as a server masks it, and a password in place of a hash.
        for id in ["anna:x", "anna:secret"] {
            let acl = [Acl::digest(Perms::ALL, id)];

            assert_refused(env.client.create("/a", b"").acl(&acl).await, InvalidRequest::DigestId);
            assert_refused(env.client.multi().create_with_acl("/a", b"", &acl).await, InvalidRequest::DigestId);
            assert_refused(env.client.set_acl("/", &acl).await, InvalidRequest::DigestId);
        }
    });
}

#[test]
fn a_secret_without_a_colon_is_not_published_in_an_acl() {
    run_with(
        |builder| builder.auth(AuthInfo::new("digest", b"only-a-password")),
        async |env| {
            assert_refused(env.client.create("/a", b"").acl(&Acl::creator_all()).await, InvalidRequest::BareSecret);

            env.client.create("/a", b"").acl(&Acl::open()).await.unwrap();
        },
    );
}

#[test]
fn the_parents_of_a_read_only_node_are_not_opened() {
    run(async |env| {
        let read_only = Acl::read_only();
        let create = || env.client.create("/a/b", b"").acl(&read_only).parents();

        assert_eq!(create().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
        assert_eq!(env.acls_by_path().len(), 0);

        create().parents_acl(&Acl::open()).await.unwrap();
    });
}

#[test]
fn the_acl_of_an_exact_queue_is_enough_for_its_receipts() {
    run_with(
        |builder| builder.auth(AuthInfo::digest("anna", "secret")),
        async |env| {
            let queue = Queue::new(&env.client, "/q").unwrap().exact().acl(&Acl::creator_all());

            queue.put(b"item").await.unwrap();

            assert!(queue.take().await.unwrap().is_certain());
        },
    );
}

#[test]
fn a_kept_node_fails_on_the_container_of_a_lock() {
    run(async |env| {
        let _guard = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();

        let kept = KeptNode::new(&env.client, "/a").unwrap().mode(KeptMode::Persistent).data("data").keep();

        assert_eq!(kept.established().await.err(), Some(ErrorKind::NotWritable("/a".into()).into()));
    });
}

#[test]
fn the_scheme_ensemble_is_no_reason_to_name_an_acl() {
    let (mut server, client) = ScriptedServer::connected();
    let _added = server.start(client.add_auth(AuthInfo::new("ensemble", b"prod")).into_future());

    let mut created = server.start(client.create("/a", b"").into_future());
    assert!(created.is_pending());

    let _added = server.start(client.add_auth(AuthInfo::digest("app", "made-up")).into_future());
    let Poll::Ready(created) = ManualTask::new(client.create("/b", b"")).poll() else {
        panic!("the create was queued")
    };
    assert_refused(created, InvalidRequest::AclNeeded);
}
