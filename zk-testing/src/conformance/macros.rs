//! Macros that generate a `#[test]` for each conformance scenario, for test binaries that use the
//! standard harness.

/// Generates the conformance tests of an [`Adapter`](crate::conformance::Adapter), with one module
/// for each [`Setting`](crate::conformance::Setting).
///
/// `memory::…` runs on an in-memory server, and `real::…` on real servers. The other modules repeat
/// some scenarios on an imitation of ZooKeeper 3.8, or through a proxy that forwards single bytes
/// or pieces of random length.
///
/// Call it at the root of a test binary, because scenarios with a child process run that binary
/// again. A test binary without other tests builds faster with a
/// [`Suite`](crate::conformance::Suite), which runs the same tests under the same names.
#[macro_export]
macro_rules! conformance {
    ($adapter:expr) => {
        $crate::conformance_settings! {
            run $adapter;
            memory Memory
            memory_3_8 Memory38
            memory_by_single_bytes MemoryBySingleBytes
            memory_in_random_pieces MemoryInRandomPieces
            real Real
            real_in_random_pieces RealInRandomPieces
        }

        // Not a test, but the entry point of the child processes that scenarios start.
        #[test]
        #[ignore = "is what other tests run as a process of its own"]
        fn a_process_of_its_own() {
            $crate::conformance::process::main($adapter);
        }
    };
}

/// Generates tests on in-memory servers that imitate ZooKeeper 3.5, ZooKeeper 3.4 and ClickHouse
/// Keeper. Each runs the scenarios that it supports. The fallbacks for unsupported operations are
/// in `zk-proto`, so it is enough to run these tests for one adapter.
///
/// Call it beside [`conformance!`](crate::conformance!).
#[macro_export]
macro_rules! conformance_on_imitations {
    ($adapter:expr) => {
        $crate::conformance_settings! {
            run $adapter;
            memory_3_5 Memory35
            memory_3_4 Memory34
            memory_keeper MemoryKeeper
        }
    };
}

/// Generates a test for each scenario that needs an
/// [`AdapterWithIo`](crate::conformance::AdapterWithIo).
///
/// The module `io` runs the scenarios in which a host name resolves to several addresses.
/// `io_by_single_bytes` repeats some ordinary scenarios with exactly one byte per read. A proxy
/// cannot guarantee that, because TCP may merge its writes.
#[macro_export]
macro_rules! conformance_through_io {
    ($adapter:expr) => {
        $crate::conformance_settings! {
            run_through_io $adapter;
            io MemoryByIo
            io_by_single_bytes MemoryByIoOfSingleBytes
        }
    };
}

/// Generates a module of tests for each setting. `$run` is the function that each test calls to run
/// its scenario: `run` or `run_through_io`.
#[doc(hidden)]
#[macro_export]
macro_rules! conformance_settings {
    ($run:ident $adapter:expr; $($module:ident $setting:ident)+) => {$(
        mod $module {
            #[allow(unused_imports)]
            use super::*;

            // `conformance_groups!` knows all scenarios. For each group of them, it expands to
            // `conformance_group!([$run $adapter, $setting] <the group>)`.
            $crate::conformance_groups!([$crate::conformance_group] [$run $adapter, $setting]);
        }
    )+};
}

/// Generates the tests of a group of scenarios in one setting. An input looks like this:
///
/// ```text
/// [run adapter, Memory] group_name [Recipe] { one_scenario [] another [Ensemble Tls] }
/// ```
///
/// The list after a name holds its needs. A group's list also names the layer that it tests, here
/// `Recipe`, which counts as one more need.
#[doc(hidden)]
#[macro_export]
macro_rules! conformance_group {
    ([$run:ident $adapter:expr, $setting:ident] $group:ident $group_needs:tt { $($name:ident $needs:tt)+ }) => {
        mod $group {
            #[allow(unused_imports)]
            use super::*;

            $($crate::conformance_if_for! { $setting $group_needs $needs {
                #[test]
                fn $name() {
                    let setting = $crate::conformance::Setting::$setting;
                    $crate::conformance::$run(|| $adapter, setting, stringify!($group), stringify!($name));
                }
            } })+
        }
    };
}

/// Expands to `$body` if a scenario runs in `$setting`, and to nothing otherwise.
///
/// For example, `Memory [Recipe] [Ensemble] { … }` expands to nothing: the scenario needs an
/// ensemble, and `Memory` has none. The first list has the layer and needs of the scenario's group,
/// and the second its own needs. The macro joins them, checks the first need, and calls itself with
/// the rest. The first rule that matches applies, and `=> {}` excludes the scenario.
///
/// `Suite` selects its scenarios at run time instead. A test checks that both selections agree.
#[doc(hidden)]
#[macro_export]
macro_rules! conformance_if_for {
    // Joins the group's list and the scenario's.
    ($setting:ident [$($group_needs:ident)*] [$($need:ident)*] $body:tt) => {
        $crate::conformance_if_for! { $setting [$($group_needs)* $($need)*] $body }
    };

    // The next three settings select the same scenarios as another setting, so they reuse its
    // rules. That affects only the selection: `$body` still runs in the original setting.
    (MemoryInRandomPieces $needs:tt $body:tt) => { $crate::conformance_if_for! { Memory38 $needs $body } };
    // These two are too slow for large amounts of data. So they use the rules of
    // `MemoryBySingleBytes`, which also exclude the scenarios that need a `FastConnection`.
    (MemoryByIoOfSingleBytes $needs:tt $body:tt) => { $crate::conformance_if_for! { MemoryBySingleBytes $needs $body } };
    (RealInRandomPieces $needs:tt $body:tt) => { $crate::conformance_if_for! { MemoryBySingleBytes $needs $body } };

    // `MemoryByIo` runs exactly the scenarios that need a `Resolver`, whatever else they need.
    (MemoryByIo [Resolver $($rest:ident)*] { $($body:tt)* }) => { $($body)* };
    (MemoryByIo [$need:ident $($rest:ident)*] $body:tt) => {
        $crate::conformance_if_for! { MemoryByIo [$($rest)*] $body }
    };
    (MemoryByIo [] $body:tt) => {};
    ($other:ident [Resolver $($rest:ident)*] $body:tt) => {};

    // Only `Real` has an ensemble and throttles requests.
    (Real [Ensemble $($rest:ident)*] $body:tt) => {
        $crate::conformance_if_for! { Real [$($rest)*] $body }
    };
    (Real [Throttling $($rest:ident)*] $body:tt) => {
        $crate::conformance_if_for! { Real [$($rest)*] $body }
    };
    ($other:ident [Ensemble $($rest:ident)*] $body:tt) => {};
    ($other:ident [Throttling $($rest:ident)*] $body:tt) => {};

    // These scenarios need an in-memory server to inject faults. Several settings have one, but one
    // run is enough, so only `Memory` accepts this need.
    (Memory [InMemoryServer $($rest:ident)*] $body:tt) => {
        $crate::conformance_if_for! { Memory [$($rest)*] $body }
    };
    ($other:ident [InMemoryServer $($rest:ident)*] $body:tt) => {};

    // These scenarios take seconds or configure their own servers, and would test nothing new in
    // further settings. So they run only in `Memory` and `Real`.
    (Memory [DefaultServerAndTransport $($rest:ident)*] $body:tt) => {
        $crate::conformance_if_for! { Memory [$($rest)*] $body }
    };
    (Real [DefaultServerAndTransport $($rest:ident)*] $body:tt) => {
        $crate::conformance_if_for! { Real [$($rest)*] $body }
    };
    ($other:ident [DefaultServerAndTransport $($rest:ident)*] $body:tt) => {};

    // Recipes do no IO themselves, so splitting the byte stream would test nothing new about them.
    // They are not repeated on the imitation of 3.8 either.
    (Memory38 [Recipe $($rest:ident)*] $body:tt) => {};
    (MemoryBySingleBytes [Recipe $($rest:ident)*] $body:tt) => {};

    // Features that a setting lacks.
    (MemoryBySingleBytes [FastConnection $($rest:ident)*] $body:tt) => {};

    (Memory35 [PersistentWatches $($rest:ident)*] $body:tt) => {};
    (Memory35 [RecursiveWatches $($rest:ident)*] $body:tt) => {};
    (Memory35 [NewerReadOps $($rest:ident)*] $body:tt) => {};

    (Memory34 [PersistentWatches $($rest:ident)*] $body:tt) => {};
    (Memory34 [RecursiveWatches $($rest:ident)*] $body:tt) => {};
    (Memory34 [NewerReadOps $($rest:ident)*] $body:tt) => {};
    (Memory34 [ContainersAndTtls $($rest:ident)*] $body:tt) => {};
    (Memory34 [WatchRemoval $($rest:ident)*] $body:tt) => {};
    (Memory34 [StatInCreateReply $($rest:ident)*] $body:tt) => {};
    (Memory34 [ConfigurationNode $($rest:ident)*] $body:tt) => {};
    (Memory34 [NoDisconnectOnUnsupportedOp $($rest:ident)*] $body:tt) => {};

    (MemoryKeeper [PersistentWatches $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [RecursiveWatches $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [NewerReadOps $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [ContainersAndTtls $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [WatchRemoval $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [StatInCreateReply $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [ConfigurationNode $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [ResumableSessions $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [NullData $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [UnmodifiedAcls $($rest:ident)*] $body:tt) => {};

    // The first need does not exclude the scenario: checks the rest.
    ($setting:ident [$need:ident $($rest:ident)*] $body:tt) => {
        $crate::conformance_if_for! { $setting [$($rest)*] $body }
    };
    // No need has excluded the scenario, so it runs.
    ($setting:ident [] { $($body:tt)* }) => { $($body)* };
}
