//! Which ids an `IdAllocator` derives from the stored number.

use crate::prelude::*;

fn number_and_allocator(env: &TestEnv) -> (AtomicNumber, IdAllocator) {
    let number = AtomicNumber::new(&env.client, "/a").unwrap();
    (number.clone(), IdAllocator::new(number, 2.try_into().unwrap()))
}

#[test]
fn a_block_leaves_out_both_ends() {
    run(async |env| {
        let (number, mut ids) = number_and_allocator(&env);

        assert_eq!([ids.take().await.unwrap(), ids.take().await.unwrap()], [1, 2]);
        assert_eq!(number.get().await.unwrap(), 3);
    });
}

#[test]
fn ids_repeat_no_result_of_an_addition() {
    run(async |env| {
        let (number, mut ids) = number_and_allocator(&env);
        let mut taken = Vec::new();

        for _ in 0..4 {
            taken.push(ids.take().await.unwrap());
            taken.push(number.add(1).await.unwrap().after);
        }

        assert_eq!(taken, [1, 4, 2, 5, 6, 9, 7, 10]);
    });
}

#[test]
fn ids_end_below_the_highest_number() {
    run(async |env| {
        let (number, mut ids) = number_and_allocator(&env);
        number.set(i64::MAX - 3).await.unwrap();

        assert_eq!([ids.take().await.unwrap(), ids.take().await.unwrap()], [i64::MAX - 2, i64::MAX - 1]);
        assert!(ids.take().await.is_err());
    });
}
