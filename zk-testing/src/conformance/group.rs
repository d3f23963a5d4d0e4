//! The types and the macro behind the scenario table in `table.rs`.

use std::{future::Future, pin::Pin};

use super::{Need, TestContext};

/// The layer that a scenario tests, which decides how often it runs on which adapter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layer {
    /// The decisions of the core: requests, replies, watches, authentication.
    Core,
    /// The adapter: sockets, timers, threads and wake-ups.
    Link,
    /// The recipes, which use the client and do no IO.
    Recipe,
}

/// The future of a running scenario.
pub(super) type Running = Pin<Box<dyn Future<Output = ()>>>;

/// A line of the table.
pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) needs: &'static [Need],
    pub(super) run: fn(TestContext) -> Running,
}

/// Scenarios on one subject. They are functions of the module of that name.
pub(super) struct Group {
    pub(super) name: &'static str,
    pub(super) layer: Layer,
    /// The requirements of all its scenarios.
    pub(super) needs: &'static [Need],
    pub(super) scenarios: &'static [Scenario],
}

/// Defines the table, and a macro that calls another macro for each group. `$dollar` is a literal
/// `$`, which the generated macro needs for its own variables.
macro_rules! define_scenarios {
    ($dollar:tt $(
        $group:ident: $layer:ident $(needs [$($all:ident),+])? {
            $($name:ident $(needs [$($need:ident),+])?,)+
        }
    )+) => {
        /// All scenarios.
        pub(super) const GROUPS: &[Group] = &[$(Group {
            name: stringify!($group),
            layer: Layer::$layer,
            needs: &[$($(Need::$all),+)?],
            scenarios: &[$(Scenario {
                name: stringify!($name),
                needs: &[$($(Need::$need),+)?],
                run: |context| Box::pin(super::scenarios::$group::$name(context)),
            }),+],
        }),+];

        /// Calls a macro for each group, with these arguments, the name, layer and requirements of
        /// the group, and its scenarios with theirs.
        #[doc(hidden)]
        #[macro_export]
        macro_rules! conformance_groups {
            ([$dollar($dollar callback:tt)+] $dollar arguments:tt) => {$(
                $dollar($dollar callback)+! { $dollar arguments $group [$layer $($($all)+)?] { $($name [$($($need)+)?])+ } }
            )+};
        }
    };
}

pub(super) use define_scenarios;
