//! Which of the nodes that recipes create stay when they are empty.

use zk_proto::client::Builder;

use super::acl::run_every_recipe;
use crate::refusals::world::run_with;

/// Runs every recipe, and deletes all nodes that never had children. Returns the nodes at the top
/// before that, and all nodes that the server has not deleted in turn.
fn before_and_after(configure: fn(Builder) -> Builder) -> (Vec<String>, Vec<String>) {
    run_with(configure, async |scene| {
        let running = run_every_recipe(&scene.client).await.unwrap();
        let is_parent = |path: &String| path != "/zookeeper" && !scene.children(path).is_empty();
        let tops = scene.children("/").iter().map(|name| format!("/{name}")).filter(is_parent).collect();
        drop(running);
        scene.client.close().await;
        for path in scene.acls().keys() {
            if scene.other.exists(path).await.unwrap().is_some_and(|stat| stat.cversion == 0) {
                scene.other.delete(path).await.unwrap();
            }
        }
        scene.sleep(60_000).await;
        (tops, scene.acls().into_keys().collect())
    })
}

#[test]
fn only_the_own_node_of_a_recipe_is_a_container() {
    let (tops, left) = before_and_after(|builder| builder);

    assert!(tops.len() > 20, "{tops:?}");
    for ancestor in tops.iter().map(String::as_str).chain(["/kept/a", "/semaphore/a", "/work_queue/a"]) {
        assert!(left.iter().any(|path| path == ancestor), "{ancestor} is gone");
    }
    for own in ["/lock/a", "/election/a", "/group/a", "/queue/a", "/discovery/search", "/number/a-ops"] {
        assert!(!left.iter().any(|path| path == own), "{own} is left");
    }
}

#[test]
fn an_option_makes_the_ancestors_containers_too() {
    let (mut tops, left) = before_and_after(Builder::container_ancestors);

    tops.retain(|top| left.contains(top));
    tops.sort();
    // These are no recipe, or have a persistent node of their own below them.
    assert_eq!(tops, ["/delay_queue", "/ensure_path", "/id_queue", "/kept", "/map", "/releases", "/semaphore"]);
}
