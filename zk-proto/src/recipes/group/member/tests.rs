use std::cell::Cell;

use super::*;

thread_local! {
    pub(super) static COMPARISONS: Cell<usize> = const { Cell::new(0) };
}

fn member(id: &str, name: &str) -> Arc<Member> {
    let id = id.to_owned();
    let name = name.into();
    Arc::new(Member { id, payload: Bytes::new(), name, joined: None, updated: None })
}

#[test]
fn members_are_found_by_their_ids_without_a_linear_scan() {
    // Each id has two members. Those of `id-700` have the node names 1400 and 1401.
    let all: Vec<_> = (0..50_000).map(|number| member(&format!("id-{}", number / 2), &number.to_string())).collect();
    let mut members = MembersById::new(&all);
    members.remove(&member("id-700", "1400"));
    members.insert(&member("id-700", "9"));

    COMPARISONS.set(0);
    let names: Vec<&str> = members.get("id-700").map(|member| &*member.name).collect();

    assert_eq!(names, ["1401", "9"], "names sort as strings");
    // A balanced tree of 50,000 entries is at most 32 levels deep.
    assert!(COMPARISONS.get() < 100, "{} comparisons", COMPARISONS.get());
    assert_eq!(members.get("id-").count(), 0, "a prefix does not match");
}
