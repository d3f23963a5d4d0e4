//! Which ids an `IdAllocator` derives from the stored number.

use crate::prelude::*;

fn number_and_allocator(env: &TestEnv) -> (AtomicNumber, IdAllocator) {
    let number = AtomicNumber::new(&env.client, "/a").unwrap();
    (number.clone(), IdAllocator::new(number, 2.try_into().unwrap()))
}

#[test]
fn by_default_the_node_has_the_next_free_id() {
    run(async |env| {
        let (number, mut ids) = number_and_allocator(&env);

        assert_eq!([ids.take().await.unwrap(), ids.take().await.unwrap()], [0, 1]);
        assert_eq!(number.get().await.unwrap(), 2);
    });
}

#[test]
fn stores_last_used_repeats_no_result_of_an_addition() {
    run(async |env| {
        let (number, ids) = number_and_allocator(&env);
        let mut ids = ids.stores_last_used();
        let mut taken = Vec::new();

        for _ in 0..4 {
            taken.push(ids.take().await.unwrap());
            taken.push(number.add(1).await.unwrap().into_result().unwrap().after);
        }

        assert_eq!(taken, [1, 3, 2, 4, 5, 7, 6, 8]);
    });
}

#[test]
fn stores_last_used_ends_with_the_highest_number() {
    run(async |env| {
        let (number, ids) = number_and_allocator(&env);
        let mut ids = ids.stores_last_used();
        number.set(i64::MAX - 2).await.unwrap().into_result().unwrap();

        assert_eq!([ids.take().await.unwrap(), ids.take().await.unwrap()], [i64::MAX - 1, i64::MAX]);
        assert!(ids.take().await.is_err());
    });
}
