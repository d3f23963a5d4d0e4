//! Dead letters are as private as their queue. Existing ones that are more open cause a warning.

use super::record_recipes;
use crate::prelude::*;

const WARNING: &str = "WARN dead letters are open to all clients, unlike their queue; change their ACL, and set the \
                       queue's `acl` path=\"/app/q-dead/entries\"";

fn private() -> Vec<Acl> {
    vec![Acl::creator(Perms::ALL)]
}

fn readable_by_all() -> Vec<Acl> {
    vec![Acl::creator(Perms::ALL), Acl::anyone(Perms::READ)]
}

/// Creates the nodes of a work queue, as an operator would.
async fn create_queue(env: &TestEnv, path: &str, acl: &[Acl]) {
    env.client.add_auth(AuthInfo::digest("worker", "example")).await.unwrap();
    for child in ["", "/entries", "/taken"] {
        env.client.create(&format!("{path}{child}"), b"").acl(acl).await.unwrap();
    }
}

async fn divert_items(queue: &WorkQueue, count: usize) {
    for _ in 0..count {
        assert_eq!(queue.put(b"item").await, Ok(()));
        assert_eq!(queue.take().await.unwrap().divert().await, Ok(()));
    }
}

/// Returns how many of the `events` report a moved item, and the others.
fn count_moves(mut events: Vec<String>) -> (usize, Vec<String>) {
    let moves =
        events.extract_if(.., |event| event.starts_with("WARN item moved to the dead letters path=\"/app/q\" key="));
    (moves.count(), events)
}

#[test]
fn only_dead_letters_that_are_more_open_than_their_queue_warn_and_only_once() {
    let cases = [
        (Some(private()), None, &[][..]),
        (Some(readable_by_all()), None, &[]),
        (Some(readable_by_all()), Some(Acl::open()), &[WARNING]),
        (Some(private()), Some(readable_by_all()), &[WARNING]),
        (Some(private()), Some(private()), &[]),
        (Some(readable_by_all()), Some(readable_by_all()), &[]),
        (None, None, &[]),
    ];
    for (queue_acl, dead_acl, expected) in cases {
        record_recipes(async |env, recorder| {
            for (path, acl) in [("/q", &queue_acl), ("/q-dead", &dead_acl)] {
                if let Some(acl) = acl {
                    create_queue(&env, path, acl).await;
                }
            }

            for _ in 0..2 {
                divert_items(&WorkQueue::new(&env.client, "/q").unwrap(), 2).await;
            }

            let (moves, others) = count_moves(recorder.take_above_debug(&env).await);
            assert_eq!(moves, 4);
            assert_eq!(others, expected, "{queue_acl:?}, {dead_acl:?}");
        });
    }
}

#[test]
fn a_queue_with_an_acl_protects_its_dead_letters_and_does_not_warn() {
    record_recipes(async |env, recorder| {
        create_queue(&env, "/q", &private()).await;

        divert_items(&WorkQueue::new(&env.client, "/q").unwrap().acl(&private()), 1).await;

        assert_eq!(count_moves(recorder.take_above_debug(&env).await), (1, vec![]));
        let listed = env.other_client.get_children("/app/q-dead/entries").await;
        assert_eq!(listed.unwrap_err().code(), Some(ErrorCode::NoAuth));
    });
}

#[test]
fn new_dead_letters_are_as_private_as_their_queue_and_open_to_its_workers() {
    record_recipes(async |env, _| {
        create_queue(&env, "/q", &private()).await;
        let queue = WorkQueue::new(&env.client, "/q").unwrap();
        assert_eq!(queue.put(b"item").await, Ok(()));
        // The worker may take items, but not put them.
        env.client.set_acl("/q/entries", &[Acl::creator(Perms::READ | Perms::DELETE | Perms::ADMIN)]).await.unwrap();

        assert_eq!(queue.take().await.unwrap().divert().await, Ok(()));

        let letter = queue.dead_letters().take().await.unwrap();
        for path in ["/app/q-dead", "/app/q-dead/entries", "/app/q-dead/taken"] {
            let listed = env.other_client.get_children(path).await;
            assert_eq!(listed.unwrap_err().code(), Some(ErrorCode::NoAuth), "{path}");
        }
        assert_eq!(letter.ack().await, Ok(()));
    });
}

#[test]
fn a_reader_that_waits_for_the_first_dead_letter_leaves_them_private() {
    for (layout, parent) in [(WorkLayout::Kazoo, "/app/q-dead/entries"), (WorkLayout::Curator, "/app/q-dead")] {
        record_recipes(async |env, _| {
            env.client.add_auth(AuthInfo::digest("worker", "example")).await.unwrap();
            let queue = WorkQueue::new(&env.client, "/q").unwrap().layout(layout);
            assert_eq!(queue.clone().acl(&private()).put(b"item").await, Ok(()));
            let dead = queue.dead_letters();
            let divert_later = async {
                env.sleep_ms(1_000).await;
                queue.take().await.unwrap().divert().await
            };

            let (letter, diverted) = zip(dead.take(), divert_later).await;

            assert_eq!((letter.unwrap().item().data(), diverted), ("item".into(), Ok(())), "{layout:?}");
            let listed = env.other_client.get_children(parent).await;
            assert_eq!(listed.unwrap_err().code(), Some(ErrorCode::NoAuth), "{layout:?}");
        });
    }
}

#[test]
fn a_reader_of_dead_letters_needs_no_rights_on_the_queue() {
    record_recipes(async |env, _| {
        create_queue(&env, "/q", &private()).await;
        let dead = WorkQueue::new(&env.other_client, "/app/q").unwrap().dead_letters();
        assert_eq!(dead.put(b"letter").await, Ok(()));

        assert_eq!(dead.take().await.unwrap().ack().await, Ok(()));
    });
}

#[test]
fn an_item_that_runs_out_of_attempts_warns_even_if_the_client_closes_at_once() {
    record_recipes(async |env, recorder| {
        create_queue(&env, "/q", &private()).await;
        create_queue(&env, "/q-dead", &Acl::open()).await;
        let queue = WorkQueue::new(&env.client, "/q").unwrap().divert_after(1);
        assert_eq!(queue.put(b"item").await, Ok(()));
        queue.take().await.unwrap().nack().await.unwrap();

        assert!(queue.try_take().await.unwrap().is_none());
        env.client.close().await.unwrap();

        assert_eq!(count_moves(recorder.take_above_debug(&env).await), (1, vec![WARNING.to_owned()]));
    });
}
