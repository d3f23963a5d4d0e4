//! The types and the macro behind the scenario table in `table.rs`.

use std::{future::Future, pin::Pin};

use super::{Need, TestContext};

/// The layer that a scenario tests, which decides where it runs by default. For example, recipes do
/// no IO, so one adapter is enough for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layer {
    /// The decisions of the core: requests, replies, watches, authentication.
    Core,
    /// The code that runs the core on a runtime such as tokio: sockets, timers and wake-ups.
    Adapter,
    /// The recipes, which use the client and do no IO.
    Recipe,
}

pub(super) type ScenarioFuture = Pin<Box<dyn Future<Output = ()>>>;

pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) needs: &'static [Need],
    pub(super) run: fn(TestContext) -> ScenarioFuture,
}

/// Scenarios on one subject. They are functions of the module of that name.
pub(super) struct Group {
    pub(super) name: &'static str,
    pub(super) layer: Layer,
    /// The requirements of all its scenarios.
    pub(super) needs: &'static [Need],
    pub(super) scenarios: &'static [Scenario],
}

/// Defines `GROUPS` from entries of this form:
///
/// ```text
/// group_name: Layer needs [NeedOfAllScenarios] { scenario_name needs [FurtherNeed], }
/// ```
///
/// Each `needs` list is optional.
macro_rules! define_scenarios {
    ($(
        $group:ident: $layer:ident $(needs [$($group_need:ident),+])? {
            $($name:ident $(needs [$($need:ident),+])?,)+
        }
    )+) => {
        pub(super) const GROUPS: &[Group] = &[$(Group {
            name: stringify!($group),
            layer: Layer::$layer,
            needs: &[$($(Need::$group_need),+)?],
            scenarios: &[$(Scenario {
                name: stringify!($name),
                needs: &[$($(Need::$need),+)?],
                run: |context| Box::pin(super::scenarios::$group::$name(context)),
            }),+],
        }),+];
    };
}

pub(super) use define_scenarios;
