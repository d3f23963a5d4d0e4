//! The ids of an `IdQueue`'s items.

use crate::prelude::*;

#[test]
fn an_id_that_a_name_cannot_hold_is_refused_and_touches_no_other_item() {
    run(async |env| {
        let queue = IdQueue::new(&env.client, "/q").unwrap();
        queue.put("eu_7", b"kept").await.unwrap();

        for id in ["eu/7", "eu|7"] {
            for error in [queue.put(id, b"").await.unwrap_err(), queue.remove(id).await.unwrap_err()] {
                assert_matches!(error.kind(), ErrorKind::Invalid(_), "{error}");
                assert!(error.to_string().contains(id), "{error}");
            }
        }

        assert_eq!(queue.remove("eu_7").await, Ok(1));
    });
}
