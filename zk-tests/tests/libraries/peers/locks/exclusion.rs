//! Which contender waits for which.

use std::fmt;

use zk_blocking::{
    Wait,
    recipes::{
        Lock, LockGuard,
        LockLayout::{self, Curator as CuratorNames, GoZookeeper as GoNames, Kazoo as KazooNames},
    },
};

use crate::peers::support::{
    context::TestContext,
    exclusion,
    exclusion::{Contender, acquire_by_peer, assert_exclusion},
};

/// The library and node names that a contender uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Ours(LockLayout),
    Curator,
    Kazoo,
    /// With `extra_lock_patterns=["lock-"]`.
    KazooWithPattern,
    /// With a subclass of its lock that names nodes as Curator does.
    KazooAsCurator,
}

use Kind::{Curator, Kazoo, KazooAsCurator, KazooWithPattern, Ours};

const KINDS: [Kind; 7] =
    [Ours(CuratorNames), Ours(KazooNames), Ours(GoNames), Curator, Kazoo, KazooWithPattern, KazooAsCurator];

/// Returns whether `challenger` waits while `holder` holds the lock.
fn waits_for(challenger: Kind, holder: Kind) -> bool {
    match challenger {
        Ours(_) | KazooWithPattern => true,
        Curator | KazooAsCurator => matches!(holder, Curator | KazooAsCurator | Ours(CuratorNames | GoNames)),
        Kazoo => matches!(holder, Kazoo | KazooWithPattern | Ours(KazooNames)),
    }
}

fn contender(context: &TestContext, kind: Kind) -> Contender {
    let (peer, acquire, rest) = match kind {
        Ours(layout) => {
            let client = context.client();
            return Box::new(move |path| {
                let lock = Lock::new(&client, path).unwrap().layout(layout);
                exclusion::acquire_by_client(&client, async move { lock.acquire().await.unwrap() }, LockGuard::release)
            });
        }
        Curator => (context.curator(), "acquire", ""),
        Kazoo => (context.kazoo(), "acquire", ""),
        KazooWithPattern => (context.kazoo(), "acquire", " somebody lock-"),
        KazooAsCurator => (context.kazoo(), "acquire-as-curator", ""),
    };
    Box::new(move |path| {
        acquire_by_peer(&peer, &format!("lock {acquire} {path}{rest}"), format!("lock release {path}"))
    })
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ours(layout) => write!(f, "ours with names as {layout:?}"),
            Curator | Kazoo => write!(f, "{self:?}"),
            KazooWithPattern => write!(f, "kazoo with a pattern"),
            KazooAsCurator => write!(f, "kazoo named as Curator"),
        }
    }
}

#[test]
fn contenders_wait_for_each_other_as_documented() {
    assert_exclusion(&KINDS, contender, waits_for);
}

/// Returns the number that go-zookeeper reads from the name of a child, as `parseSeq` of its
/// `lock.go` does. It waits for children with lower numbers, and fails if a name has none.
fn number_by_go(name: &str) -> Option<usize> {
    let mut parts: Vec<_> = name.split('-').collect();
    if parts.len() == 1 {
        parts = name.split("__").collect();
    }
    parts.last()?.parse().ok()
}

#[test]
fn go_zookeeper_can_read_the_numbers_of_all_layouts() {
    let context = TestContext::new();
    let client = context.client();
    let mut wanting = KINDS.map(|kind| contender(&context, kind)("/lock"));
    wanting.iter_mut().for_each(|wanting| _ = wanting.is_waiting());

    let (names, _) = client.get_children("/lock").wait().unwrap();
    let mut numbers: Vec<_> = names.iter().map(number_by_go).collect();
    numbers.sort();
    assert_eq!(numbers, (0..KINDS.len()).map(Some).collect::<Vec<_>>(), "{names:?}");
}
