//! Steps with recipes that the tests of several families share.

use crate::prelude::*;

/// Waits until a candidate leads. Unlike `gained`, keeps waiting if the server refuses a request.
pub(crate) async fn wait_for_term(candidate: &Candidate) -> Term {
    let mut known = candidate.leadership();
    loop {
        match known {
            Leadership::Leading(term) => return term,
            _ => known = candidate.changed(&known).await,
        }
    }
}

pub(crate) fn settings(value: &'static str) -> Settings {
    ["a", "b"].into_iter().map(|key| (key.to_string(), value.into())).collect()
}
