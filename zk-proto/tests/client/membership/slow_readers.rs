//! A member that takes its partitions more slowly than they change.

use crate::prelude::*;

#[test]
fn a_member_that_works_on_one_partition_at_a_time_gets_each_in_turn() {
    run(async |env| {
        let share = Partitioner::new(&env.client, "/p", ["a", "b", "c"]).unwrap().join("member").unwrap();
        let mut names = Vec::new();

        for _ in 0..6 {
            // The only member gets all three partitions. Dropping one releases it for a later
            // `next`.
            let partition = share.next().await.unwrap();
            names.push(partition.name().to_owned());
            // Work for a while. Meanwhile, the member reacquires the partition that it dropped
            // last, which must not overtake those that have waited longer.
            env.wait_for_retries().await;
        }

        names.sort();
        assert_eq!(names, ["a", "a", "b", "b", "c", "c"]);
    });
}
