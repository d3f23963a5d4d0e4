//! The node that stores a semaphore's maximum is not a container.

use crate::{prelude::*, support::created_nodes::CONTAINER_CLEANUP_MS};

#[test]
fn a_semaphore_whose_path_stores_its_maximum_keeps_that_node() {
    use zk_proto::recipes::{Maximum, Semaphore};
    run_with(
        |builder| builder,
        async |env| {
            let semaphore = Semaphore::new(&env.client, "/limit", Maximum::Node("/limit".into())).unwrap();
            // The acquire creates `/limit`, and then fails because the node holds no maximum yet.
            semaphore.acquire().await.unwrap_err();
            env.other_client.set_data("/limit", &2_i32.to_be_bytes()).await.unwrap();

            // A semaphore's path is normally a container. If this one were, the server would now
            // delete it, together with the maximum.
            env.sleep_ms(CONTAINER_CLEANUP_MS).await;

            assert!(semaphore.acquire_now().or_none().await.unwrap().is_some());
        },
    );
}
