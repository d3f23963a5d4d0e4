//! `get_in` and `set_in` of numbers and values.

use crate::prelude::*;

async fn commit<T>(
    env: &TestEnv,
    compute: impl AsyncFnOnce(&mut Transaction) -> Result<T, Error> + Clone,
) -> Result<T, Error> {
    transact(&env.client, RetryPolicy::default(), compute).await
}

#[test]
fn set_in_creates_missing_nodes_as_the_handle_does() {
    let create = |is_in_transaction: bool| {
        run(async |env| {
            let acl = [Acl::anyone(Perms::READ | Perms::WRITE | Perms::CREATE)];
            let number = AtomicNumber::new(&env.client, "/a/b/n").unwrap().layout(NumberLayout::Decimal).acl(&acl);
            let value = SharedValue::new(&env.client, "/c/d/v", Count).unwrap().acl(&acl);
            if is_in_transaction {
                let write = async |nodes: &mut Transaction| {
                    assert_eq!((number.get_in(nodes).await?, value.get_in(nodes).await?), (0, None));
                    number.set_in(nodes, 12)?;
                    value.set_in(nodes, &7)
                };
                commit(&env, write).await.unwrap();
            } else {
                number.set(12).await.unwrap();
                value.set(&7).await.unwrap();
            }
            assert_eq!(env.data("/a/b/n").unwrap(), "12");
            assert_eq!(env.acls_by_path()["/c/d/v"], acl);
            (env.data("/c/d/v"), env.acls_by_path())
        })
    };

    assert_eq!(create(true), create(false));
}

#[test]
fn set_in_creates_a_parent_again_that_is_deleted_right_before_the_commit() {
    run(async |env| {
        env.client.create("/a", "").await.unwrap();
        let first_parent = env.czxid("/a");
        let number = AtomicNumber::new(&env.client, "/a/n").unwrap();
        let mut deleter = Some(env.other_client.clone());
        // The commit checks that the parent exists, and then sends its `multi`.
        env.set_fault_filter(move |_, request| {
            let client = deleter.take_if(|_| request.op == OpCode::Exists)?;
            drop(client.delete("/a").send());
            None
        });

        commit(&env, async |nodes| number.set_in(nodes, 12)).await.unwrap();

        assert_eq!(number.get().await, Ok(12));
        assert_ne!(env.czxid("/a"), first_parent);
    });
}

#[test]
fn get_in_alone_creates_nothing() {
    run(async |env| {
        let number = AtomicNumber::new(&env.client, "/a/b/n").unwrap();

        assert_eq!(commit(&env, async |nodes| number.get_in(nodes).await).await, Ok(0));
        assert_eq!(env.czxid("/a"), None);
    });
}

#[test]
fn get_in_sees_an_earlier_set_in() {
    run(async |env| {
        let number = AtomicNumber::new(&env.client, "/n").unwrap();
        let value = SharedValue::new(&env.client, "/v", Count).unwrap();
        let write_and_read = async |nodes: &mut Transaction| {
            number.set_in(nodes, 1)?;
            value.set_in(nodes, &2)?;
            Ok((number.get_in(nodes).await?, value.get_in(nodes).await?))
        };

        assert_eq!(commit(&env, write_and_read).await, Ok((1, Some(2))));
    });
}

#[test]
fn invalid_data_is_not_a_value() {
    run(async |env| {
        env.client.create("/a", "bad").await.unwrap();
        let number = AtomicNumber::new(&env.client, "/a").unwrap();
        let value = SharedValue::new(&env.client, "/a", Count).unwrap();

        let errors = [
            commit(&env, async |nodes| number.get_in(nodes).await).await.unwrap_err(),
            commit(&env, async |nodes| value.get_in(nodes).await).await.unwrap_err(),
        ];

        assert!(errors.iter().all(|error| matches!(error.kind(), ErrorKind::NotAValue { .. })), "{errors:?}");
    });
}

#[test]
fn a_number_that_its_layout_cannot_store_overflows() {
    run(async |env| {
        let number = AtomicNumber::new(&env.client, "/n").unwrap().layout(NumberLayout::CuratorInt);

        let error = commit(&env, async |nodes| number.set_in(nodes, i64::MAX)).await.unwrap_err();

        assert_matches!(error.kind(), ErrorKind::Overflow, "{error}");
    });
}

#[test]
fn an_empty_node_has_no_value_only_if_it_was_never_written() {
    run(async |env| {
        env.client.create("/v", "").await.unwrap();
        let value = SharedValue::new(&env.client, "/v", Count).unwrap();
        assert_eq!(commit(&env, async |nodes| value.get_in(nodes).await).await, Ok(None));

        env.client.set_data("/v", "").await.unwrap();

        let error = commit(&env, async |nodes| value.get_in(nodes).await).await.unwrap_err();
        assert_matches!(error.kind(), ErrorKind::NotAValue { .. }, "{error}");
    });
}

#[cfg(feature = "json")]
#[test]
fn set_in_after_get_in_keeps_unknown_fields() {
    #[derive(Clone, serde::Serialize, serde::Deserialize)]
    struct Rate {
        rate: u32,
    }
    run(async |env| {
        env.client.create("/v", r#"{"rate":2,"id":7}"#).await.unwrap();
        let value = SharedValue::new(&env.client, "/v", Json::<Rate>::new()).unwrap();
        let raise = async |nodes: &mut Transaction| {
            let old = value.get_in(nodes).await?.unwrap();
            value.set_in(nodes, &Rate { rate: old.rate + 1 })
        };

        commit(&env, raise).await.unwrap();

        assert_eq!(env.data("/v").unwrap(), r#"{"rate":3,"id":7}"#);
    });
}
