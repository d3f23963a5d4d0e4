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
/// The list after a name holds its *needs*: the features that it requires of a setting. A group's
/// list also has its layer, here `Recipe`, which these macros treat as one more need.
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
/// the rest.
///
/// `Suite` selects its scenarios at run time instead. A test checks that both selections agree.
#[doc(hidden)]
#[macro_export]
macro_rules! conformance_if_for {
    // Joins the group's list and the scenario's.
    ($setting:ident [$($group_needs:ident)*] [$($need:ident)*] $body:tt) => {
        $crate::conformance_if_for! { $setting [$($group_needs)* $($need)*] $body }
    };

    // `MemoryByIo` runs exactly the scenarios that need a `Resolver`, whatever else they need.
    (MemoryByIo [Resolver $($rest:ident)*] { $($body:tt)* }) => { $($body)* };
    (MemoryByIo [] $body:tt) => {};
    // In other settings, the scenario runs if no need has excluded it.
    ($setting:ident [] { $($body:tt)* }) => { $($body)* };

    // Each rule below drops the scenarios with one need from one setting, usually because the
    // setting lacks that feature. Three needs only avoid redundant runs. A scenario marked
    //
    // * `InMemoryServer` runs only in `Memory`, although other settings are in memory too.
    // * `DefaultServerAndTransport` runs only in `Memory` and `Real`.
    // * `Recipe` is not repeated on 3.8, nor with the bytes split into pieces, since recipes do no
    //   IO themselves.
    (Memory [Ensemble $($rest:ident)*] $body:tt) => {};
    (Memory [Throttling $($rest:ident)*] $body:tt) => {};
    (Memory [Resolver $($rest:ident)*] $body:tt) => {};

    (Real [InMemoryServer $($rest:ident)*] $body:tt) => {};
    (Real [Resolver $($rest:ident)*] $body:tt) => {};

    (Memory38 [Recipe $($rest:ident)*] $body:tt) => {};
    (Memory38 [DefaultServerAndTransport $($rest:ident)*] $body:tt) => {};
    (Memory38 [Ensemble $($rest:ident)*] $body:tt) => {};
    (Memory38 [Throttling $($rest:ident)*] $body:tt) => {};
    (Memory38 [InMemoryServer $($rest:ident)*] $body:tt) => {};
    (Memory38 [Resolver $($rest:ident)*] $body:tt) => {};

    (MemoryBySingleBytes [Recipe $($rest:ident)*] $body:tt) => {};
    (MemoryBySingleBytes [FastConnection $($rest:ident)*] $body:tt) => {};
    (MemoryBySingleBytes [DefaultServerAndTransport $($rest:ident)*] $body:tt) => {};
    (MemoryBySingleBytes [Ensemble $($rest:ident)*] $body:tt) => {};
    (MemoryBySingleBytes [Throttling $($rest:ident)*] $body:tt) => {};
    (MemoryBySingleBytes [InMemoryServer $($rest:ident)*] $body:tt) => {};
    (MemoryBySingleBytes [Resolver $($rest:ident)*] $body:tt) => {};

    (Memory35 [DefaultServerAndTransport $($rest:ident)*] $body:tt) => {};
    (Memory35 [Ensemble $($rest:ident)*] $body:tt) => {};
    (Memory35 [Throttling $($rest:ident)*] $body:tt) => {};
    (Memory35 [InMemoryServer $($rest:ident)*] $body:tt) => {};
    (Memory35 [Resolver $($rest:ident)*] $body:tt) => {};
    (Memory35 [PersistentWatches $($rest:ident)*] $body:tt) => {};
    (Memory35 [NewerReadOps $($rest:ident)*] $body:tt) => {};

    (Memory34 [DefaultServerAndTransport $($rest:ident)*] $body:tt) => {};
    (Memory34 [Ensemble $($rest:ident)*] $body:tt) => {};
    (Memory34 [Throttling $($rest:ident)*] $body:tt) => {};
    (Memory34 [InMemoryServer $($rest:ident)*] $body:tt) => {};
    (Memory34 [Resolver $($rest:ident)*] $body:tt) => {};
    (Memory34 [PersistentWatches $($rest:ident)*] $body:tt) => {};
    (Memory34 [NewerReadOps $($rest:ident)*] $body:tt) => {};
    (Memory34 [ContainersAndTtls $($rest:ident)*] $body:tt) => {};
    (Memory34 [WatchRemoval $($rest:ident)*] $body:tt) => {};
    (Memory34 [StatInCreateReply $($rest:ident)*] $body:tt) => {};
    (Memory34 [ConfigurationNode $($rest:ident)*] $body:tt) => {};
    (Memory34 [NoDisconnectOnUnsupportedOp $($rest:ident)*] $body:tt) => {};

    (MemoryKeeper [DefaultServerAndTransport $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [Ensemble $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [Throttling $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [InMemoryServer $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [Resolver $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [PersistentWatches $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [NewerReadOps $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [ContainersAndTtls $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [WatchRemoval $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [StatInCreateReply $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [ConfigurationNode $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [ResumableSessions $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [NullData $($rest:ident)*] $body:tt) => {};
    (MemoryKeeper [UnmodifiedAcls $($rest:ident)*] $body:tt) => {};

    // The remaining settings reuse the rules of another setting, but keep their own server.
    (MemoryInRandomPieces $needs:tt $body:tt) => { $crate::conformance_if_for! { Memory38 $needs $body } };
    // Like `MemoryBySingleBytes`, these two are too slow to count as a `FastConnection`.
    (MemoryByIoOfSingleBytes $needs:tt $body:tt) => { $crate::conformance_if_for! { MemoryBySingleBytes $needs $body } };
    (RealInRandomPieces $needs:tt $body:tt) => { $crate::conformance_if_for! { MemoryBySingleBytes $needs $body } };

    // The first need does not exclude the scenario: checks the rest.
    ($setting:ident [$need:ident $($rest:ident)*] $body:tt) => {
        $crate::conformance_if_for! { $setting [$($rest)*] $body }
    };
}
