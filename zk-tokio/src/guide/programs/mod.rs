//! The sources of the [longer programs](crate::guide::everyday_tasks#longer-programs).

/// Makes a module that shows the example program of the same name. rustdoc compiles the program if
/// the features that it needs are on.
macro_rules! programs {
    ($($name:ident $(needs $feature:literal)?),* $(,)?) => {$(
        #[doc = concat!("The source of the example `", stringify!($name), "`.")]
        // Without `needs`, the condition is an empty `all()`, which is true.
        #[cfg_attr(all($(feature = $feature)?), doc = "\n```no_run")]
        #[cfg_attr(not(all($(feature = $feature)?)), doc = "\n```ignore")]
        #[doc = include_str!(concat!("../../../examples/", stringify!($name), ".rs"))]
        #[doc = "```"]
        pub mod $name {}
    )*};
}

programs! {
    subtree,
    registry needs "discovery",
    leader_worker,
    live_config needs "json",
    export_tree,
    sequential_ids,
    sync_ensembles,
    metadata_store needs "json",
    graceful_shutdown,
}
