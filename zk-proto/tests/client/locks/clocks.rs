//! A clock that goes back would extend a guard beyond its session.

use zk_proto::session::Lapse;

use crate::prelude::*;

#[test]
fn a_guard_is_lost_if_the_clock_goes_back_by_an_eighth_of_the_timeout() {
    for (back_ms, status, lapse) in
        [(1_249, LockStatus::Held, None), (1_250, LockStatus::Lost(Loss::Presumed), Some(Lapse::ClockWentBack))]
    {
        run_with_short_session(async |env| {
            env.sleep_ms(60_000).await;
            let guard = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
            env.sleep_ms(1).await;

            env.set_clock(env.client.driver_time() - Duration::from_millis(back_ms));

            assert_eq!((guard.status(), env.client.last_lapse()), (status, lapse));
        });
    }
}

#[test]
fn a_holder_that_waits_for_a_loss_learns_that_the_clock_went_back() {
    run_with_short_session(async |env| {
        env.sleep_ms(60_000).await;
        let guard = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
        let holder = env.spawn(async move { guard.lost().await });
        env.sleep_ms(1).await;
        let set_back = env.now() - 50 * SECOND;

        env.set_clock(set_back);

        assert_eq!(holder.await, Loss::Presumed);
        assert_eq!(env.now(), set_back);
    });
}
