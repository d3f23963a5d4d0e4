//! The warning about a leading candidate that is dropped before the program has checked it.

use super::record_recipes;
use crate::prelude::*;

const WARNING: &str = "WARN candidate dropped unchecked after `gained`, so the next one leads; keep it in a variable, \
                       and use `lead` path=\"/app/a\"";

fn campaign(env: &TestEnv) -> Candidate {
    LeaderLatch::new(&env.client, "/a").unwrap().campaign()
}

/// Checks that a leading candidate can be dropped without a warning after `check`.
fn assert_quiet_after(check: impl AsyncFnOnce(&TestEnv, &Candidate, &Term)) {
    record_recipes(async |env, recorder| {
        let candidate = campaign(&env);
        let term = candidate.gained().await.unwrap();

        check(&env, &candidate, &term).await;
        drop(candidate);

        assert_eq!(recorder.take_matching("unchecked"), [""; 0]);
    });
}

#[test]
fn a_temporary_candidate_warns_once_for_each_client() {
    record_recipes(async |env, recorder| {
        let _term = campaign(&env).gained().await.unwrap();
        assert_eq!(recorder.take_matching("unchecked"), [WARNING]);

        campaign(&env).gained().await.unwrap();
        assert_eq!(recorder.take_matching("unchecked"), [""; 0]);
    });
}

#[test]
fn a_candidate_that_is_kept_for_a_job_does_not_warn() {
    assert_quiet_after(async |env, _, _| env.sleep_ms(10).await);
    assert_quiet_after(async |env, _, _| env.block_for(Duration::from_millis(10)));
}

#[test]
fn a_candidate_whose_leadership_was_checked_does_not_warn() {
    assert_quiet_after(async |_, candidate, _| assert!(candidate.is_leading()));
    assert_quiet_after(async |_, candidate, _| assert!(candidate.leadership().is_leading()));
    assert_quiet_after(async |_, candidate, _| assert!(candidate.valid_until().is_some()));
    assert_quiet_after(async |_, candidate, _| assert!(candidate.gained().await.is_ok()));
    // A `select!` may end without having polled these futures.
    assert_quiet_after(async |_, candidate, term| drop(candidate.lost(term)));
    assert_quiet_after(async |_, candidate, _| drop(candidate.changed(&Leadership::Standing)));
}

#[test]
fn a_candidate_whose_term_was_used_as_a_fence_does_not_warn() {
    assert_quiet_after(async |_, _, term| _ = term.fencing_token());
    assert_quiet_after(async |env, _, term| assert!(env.client.multi().op(term.check()).await.is_ok()));
    assert_quiet_after(async |_, candidate, term| assert!(candidate.transaction(term).await.is_ok()));
    assert_quiet_after(async |_, candidate, term| assert!(candidate.epoch(term, "/epoch").await.is_ok()));
}

#[test]
fn a_candidate_that_no_longer_leads_does_not_warn() {
    assert_quiet_after(async |_, candidate, _| candidate.withdraw());
    assert_quiet_after(async |env, _, _| env.client.close().await);
}

#[test]
fn a_candidate_that_uses_lead_or_never_got_a_term_does_not_warn() {
    record_recipes(async |env, recorder| {
        assert_eq!(campaign(&env).lead(async |_| ()).await, Ok(LeadOutcome::Done(())));
        let never_awaited = campaign(&env);
        env.sleep_ms(100).await;
        assert!(env.client.timeout(SECOND, campaign(&env).gained()).await.is_err());

        drop(never_awaited);

        assert_eq!(recorder.take_matching("unchecked"), [""; 0]);
    });
}
