//! Each way to lose a guard, against each of its [`questions`](super::questions) alone. The answer
//! is true in time, and asking changes nothing on the server.

use std::{cell::Cell as Flag, future::pending};

use smol::future::FutureExt;
use zk_testing::size::sized;

use super::{
    Cell,
    kinds::{Exclusive, Recipe},
    questions::Question,
};
use crate::{load::run_short, prelude::*};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    // The session survives these three.
    Outage,
    BlockedDriver,
    ThrottledSyncs,
    Removed,
    Expired,
    Closed,
}

/// What the server has seen of a run.
#[derive(Debug, PartialEq)]
struct Effects {
    requests: Vec<OpCode>,
    has_node: bool,
}

pub(super) fn check(name: &str, recipe: &Recipe) {
    let Recipe::Exclusive(recipe) = recipe else { return };
    let ways = [Way::Outage, Way::BlockedDriver, Way::ThrottledSyncs, Way::Removed, Way::Expired, Way::Closed];
    let questions = run_short(async |scene| {
        let holder = scene.hold(recipe, &scene.client).await;
        Vec::from_iter(holder.questions().iter().map(|(name, question)| (*name, matches!(question, Question::Lost(_)))))
    });
    for way in ways.into_iter().take(sized(2, ways.len())) {
        let survives = matches!(way, Way::Outage | Way::BlockedDriver | Way::ThrottledSyncs);
        let goes_on = survives && name == "leader_until_expired";
        let run = |question| run_short(async |scene| script(&scene, recipe, way, question, goes_on).await);
        let unasked = run(None);
        assert_eq!(unasked.has_node, survives, "{way:?}");

        for (index, (question, gives_up_node)) in questions.iter().enumerate() {
            let _cell = Cell(format!("{way:?}, {question}"));
            let asked = run(Some(index));
            if *gives_up_node && survives {
                assert!(!asked.has_node);
            } else {
                assert_eq!(asked, unasked);
            }
        }
    }
}

/// Loses a guard while one question is asked all the time. With `goes_on`, the holder may stay.
async fn script(scene: &Scene, recipe: &Exclusive, way: Way, question: Option<usize>, goes_on: bool) -> Effects {
    let holder = scene.hold(recipe, &scene.client).await;
    let node = holder.node();
    let created = scene.created(&holder.node());
    // Otherwise a candidate would lead again at once.
    let _successor = scene.blocked(scene.spawn((recipe.rival)(&scene.other))).await;
    let (getter, wait) = match question.map(|index| holder.questions().swap_remove(index).1) {
        Some(Question::Getter(getter)) => (Some(getter), None),
        Some(Question::Wait(wait) | Question::Lost(wait)) => (None, Some(wait)),
        None => (None, None),
    };
    let has_returned = Flag::new(false);
    let expect = |holds: bool| {
        let answer = getter.as_ref().map_or(!has_returned.get(), |getter| getter());
        assert!(question.is_none() || answer == holds, "holds: {answer}");
    };
    let asking = async {
        if let Some(wait) = wait {
            wait.await;
            has_returned.set(true);
        }
        while let Some(getter) = &getter {
            getter();
            scene.sleep(250).await;
        }
        pending().await
    };
    let losing = async {
        expect(true);
        lose(scene, way, &node).await;
        // Only the driver can wake a waiting task.
        if getter.is_none() {
            scene.set_blocked(false);
            scene.sleep(1).await;
        }
        expect(goes_on);
        scene.set_blocked(false);
        scene.set_cut_off(false);
        scene.stop_refusing();
        scene.sleep(12_100).await;
        let requests = scene.requests().iter().map(|request| request.op).collect();
        Effects { requests, has_node: scene.created(&node) == created }
    };
    asking.or(losing).await
}

/// Returns at the first moment at which the holder must know of its loss.
async fn lose(scene: &Scene, way: Way, node: &str) {
    match way {
        Way::Outage => scene.set_cut_off(true),
        Way::BlockedDriver => scene.set_blocked(true),
        Way::ThrottledSyncs => scene.refuse_all(&[OpCode::Sync], ErrorCode::ThrottledOp),
        Way::Removed => {
            scene.other.delete(node).await.unwrap();
            return scene.sleep(1).await;
        }
        Way::Expired => {
            scene.expire(&scene.client);
            return scene.sleep(1_000).await;
        }
        Way::Closed => return scene.client.close().await,
    }
    while let Some(valid_until) = scene.client.valid_until().filter(|until| *until > scene.now()) {
        scene.other.sleep_until(valid_until).await.unwrap();
    }
}
