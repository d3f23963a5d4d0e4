//! The server refuses each request in turn. `crate::refusals` has scripts for what only one recipe
//! does.

use smol::future::zip;
use zk_proto::recipes::delete_recursive;

use super::kinds::{Recipe, Shown};
use crate::refusals::{each_request::refuse_each_request, world::Scene};

pub(super) fn check(recipe: &Recipe) {
    refuse_each_request(async |scene| script(&scene, recipe).await);
}

pub(super) async fn script(scene: &Scene, recipe: &Recipe) {
    let (client, other) = (&scene.client, &scene.other);
    match recipe {
        Recipe::Exclusive(recipe) => {
            (recipe.supply)(other).await.unwrap();
            let rival = (recipe.rival)(other).await.unwrap();
            let node = rival.node();
            let take = async {
                let holder = scene.call(async || (recipe.take)(client).await).await;
                assert!(holder.node() == node || scene.data(&node).is_none(), "two hold");
                holder
            };
            let release = async {
                scene.settle().await;
                assert!(rival.says_held());
                drop(rival);
            };
            let (holder, ()) = zip(take, release).await;
            scene.evict(&holder.node()).await;
            assert!(!holder.says_held());
            scene.soon(holder.told()).await;
        }
        Recipe::Followed(recipe) => {
            let view = (recipe.follow)(client);
            let expect = async |text: Option<&str>| {
                scene.settle().await;
                assert_eq!((view.shown)(), Shown::Fresh(text.map(String::from)));
            };
            expect(None).await;
            for text in ["first", "second"] {
                (recipe.write)(other, text).await;
                expect(Some(text)).await;
            }
            scene.offline((recipe.write)(other, "third")).await;
            // This change falls between a refused request of the new connection and its retry.
            client.connected().await.unwrap();
            scene.sleep(1).await;
            (recipe.write)(other, "fourth").await;
            expect(Some("fourth")).await;
            delete_recursive(other, "/a").await.unwrap();
            expect(None).await;
        }
        Recipe::Kept(keep) => {
            let keeper = keep(client);
            other.set_data(&scene.expect_present(&*keeper).await, b"foreign").await.unwrap();
            other.delete(&scene.expect_present(&*keeper).await).await.unwrap();
            scene.expect_present(&*keeper).await;
        }
        Recipe::Waiting(recipe) => {
            (recipe.block)(other).await.unwrap();
            let unblock = async {
                scene.settle().await;
                (recipe.unblock)(other).await.unwrap();
            };
            let (result, ()) = zip((recipe.wait)(client), unblock).await;
            scene.unless_refused(result);
        }
        Recipe::Calls(new) => {
            let result = new(client)().await;
            if !scene.has_lost_a_reply() {
                scene.unless_refused(result);
            }
        }
    }
}
