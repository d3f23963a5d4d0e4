//! Takes that wait at a queue whose node does not exist.

use super::any_queue::{Kind, NATIVE_KINDS, SHARED_KINDS, all_kinds};
use crate::prelude::*;

#[test]
fn a_take_in_a_native_layout_creates_no_node() {
    for kind in NATIVE_KINDS {
        run(async |env| {
            let before = env.zxid();

            assert_eq!(kind.open(&env.client).take_timeout(SECOND).await, Ok(None));

            assert_eq!(env.zxid(), before, "{kind:?}");
        });
    }
}

/// Otherwise Curator could create a container, in which names repeat.
#[test]
fn a_take_in_a_shared_layout_creates_the_queue() {
    for kind in SHARED_KINDS {
        run(async |env| {
            assert_eq!(kind.open(&env.client).take_timeout(SECOND).await, Ok(None));

            assert!(env.czxid("/q").is_some(), "{kind:?}");
        });
    }
}

#[test]
fn the_first_put_wakes_a_waiting_take() {
    for kind in all_kinds() {
        for path_exists in [false, true] {
            run(async |env| {
                if path_exists {
                    ensure_path(&env.other_client, "/q", None).await.unwrap();
                }
                let put_later = async {
                    env.sleep_ms(100).await;
                    kind.open(&env.other_client).put("item").await.unwrap();
                };

                // The limit passes before any periodic check.
                let (taken, ()) = zip(kind.open(&env.client).take_timeout(SECOND / 5), put_later).await;

                assert_eq!(taken, Ok(Some("item".into())), "{kind:?}");
            });
        }
    }
}

#[test]
fn a_worker_needs_no_permission_to_list_the_path_of_its_queue() {
    run(async |env| {
        let kind = Kind::Work(WorkLayout::Native);
        ensure_path(&env.other_client, "/q", None).await.unwrap();
        env.forbid("/q", Perms::READ).await;
        let put_later = async {
            env.sleep_ms(100).await;
            kind.open(&env.other_client).put("item").await.unwrap();
        };

        let (taken, ()) = zip(kind.open(&env.client).take_timeout(SECOND), put_later).await;

        assert_eq!(taken, Ok(Some("item".into())));
    });
}

#[test]
fn a_waiting_take_reports_a_missing_chroot() {
    for kind in all_kinds() {
        run(async |env| {
            let client = env.new_client_with(|_| Builder::new("server/missing").unwrap());

            let error = kind.open(&client).take_timeout(SECOND).await.unwrap_err();

            assert_matches!(error.kind(), ErrorKind::NoChroot(_), "{kind:?}: {error}");
        });
    }
}
