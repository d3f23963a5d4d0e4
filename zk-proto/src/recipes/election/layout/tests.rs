//! Tests how each `ElectionLayout` names and recognizes the nodes of an election's participants.
//!
//! `Curator` uses the names of Curator's `LeaderLatch`. `CuratorSelector` and `Kazoo` elect the
//! holder of a lock, so they use lock names. Those two accept each other's names, as locks do.

use super::*;

#[test]
fn latch_and_lock_layouts_do_not_recognize_each_other() {
    let latch = "_c_3be498f4-e420-4aaa-bb40-031367eba665-latch-0000000007";
    let selector = "_c_3be498f4-e420-4aaa-bb40-031367eba665-lock-0000000007";
    let kazoo = "2df2301d2b0546b1a40cb7594efb1a35__lock__0000000007";
    // A latch name must end in `latch-` and a number padded to ten digits. Any prefix is allowed.
    let invalid = ["latch-7", "latch-0000000007-x", "epoch", "_c_3be498f4-latch-", "latch0000000007"];
    let plain = "latch-0000000007";
    // The server's signed counter has overflowed.
    let wrapped = "x-latch--2147483648";
    let recognized_by = |layout: ElectionLayout| -> Vec<&str> {
        let all = [latch, selector, kazoo, plain, wrapped].into_iter().chain(invalid);
        all.filter(|name| (layout.naming().parse)(name).is_some()).collect()
    };

    assert_eq!(recognized_by(ElectionLayout::Curator), [latch, plain, wrapped]);
    assert_eq!(recognized_by(ElectionLayout::CuratorSelector), [selector, kazoo]);
    assert_eq!(recognized_by(ElectionLayout::Kazoo), [selector, kazoo]);
}

#[test]
fn new_names_follow_the_layout() {
    for (layout, end) in [
        (ElectionLayout::Curator, "-latch-"),
        (ElectionLayout::CuratorSelector, "-lock-"),
        (ElectionLayout::Kazoo, "__lock__"),
    ] {
        // The client never connects. `Guid` needs it for the name's unique part, so any host, seed
        // and session would do.
        let seed = [7; 32];
        let client = crate::client::Builder::new("a").expect("a valid host name").build(seed).0;
        let naming = layout.naming();
        let prefix = (naming.prefix)(Guid::new(&client, crate::SessionId(1)));
        assert!(prefix.ends_with(end), "{layout:?}: {prefix}");
        let name = format!("{prefix}0000000003");
        assert!((naming.parse)(&name).is_some(), "{layout:?}: {name}");
    }
}
