//! The settings in which scenarios run: a kind of server, and a way to reach it.

use std::{env, sync::OnceLock};

use super::group::Layer;
use crate::{ensemble::Pieces, server::Version};

/// A setting in which a scenario runs: a kind of server, and a way to reach it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Setting {
    /// On an in-memory server.
    Memory,
    /// On an in-memory server that imitates ZooKeeper 3.8.
    Memory38,
    /// On an in-memory server that imitates ZooKeeper 3.5.
    Memory35,
    /// On an in-memory server that imitates ZooKeeper 3.4.
    Memory34,
    /// On an in-memory server that imitates ClickHouse Keeper.
    MemoryKeeper,
    /// On an in-memory server, through a proxy that forwards single bytes.
    MemoryBySingleBytes,
    /// On an in-memory server, through a proxy that forwards pieces of random length.
    MemoryInRandomPieces,
    /// On an in-memory server, through an `Io` that resolves names to the
    /// scenario's addresses.
    MemoryByIo,
    /// On an in-memory server, through an `Io` that reads and writes one
    /// byte at a time.
    MemoryByIoOfSingleBytes,
    /// On a real server.
    Real,
    /// On a real server, through a proxy that forwards pieces of random length.
    RealInRandomPieces,
    /// On a real ClickHouse Keeper. Only for the tests of this repository.
    #[doc(hidden)]
    RealKeeper,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerKind {
    Memory(Version),
    Real,
    RealKeeper,
}

impl Setting {
    /// Returns the prefix of the test names in this setting.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Memory38 => "memory_3_8",
            Self::Memory35 => "memory_3_5",
            Self::Memory34 => "memory_3_4",
            Self::MemoryKeeper => "memory_keeper",
            Self::MemoryBySingleBytes => "memory_by_single_bytes",
            Self::MemoryInRandomPieces => "memory_in_random_pieces",
            Self::MemoryByIo => "io",
            Self::MemoryByIoOfSingleBytes => "io_by_single_bytes",
            Self::Real => "real",
            Self::RealInRandomPieces => "real_in_random_pieces",
            Self::RealKeeper => "real_keeper",
        }
    }

    /// Returns whether this setting runs the scenarios that test `layer`. Recipes do no IO, so they
    /// skip the settings that only vary the transport. They also skip `Memory38`.
    pub(super) fn tests_layer(self, layer: Layer) -> bool {
        match self {
            Self::Memory | Self::Memory35 | Self::Memory34 | Self::MemoryKeeper | Self::Real | Self::RealKeeper => true,
            Self::Memory38
            | Self::MemoryBySingleBytes
            | Self::MemoryInRandomPieces
            | Self::MemoryByIo
            | Self::MemoryByIoOfSingleBytes
            | Self::RealInRandomPieces => layer != Layer::Recipe,
        }
    }

    pub(super) fn kind(self) -> ServerKind {
        match self {
            Self::Memory
            | Self::MemoryBySingleBytes
            | Self::MemoryInRandomPieces
            | Self::MemoryByIo
            | Self::MemoryByIoOfSingleBytes => ServerKind::Memory(Version::V3_9),
            Self::Memory38 => ServerKind::Memory(Version::V3_8),
            Self::Memory35 => ServerKind::Memory(Version::V3_5),
            Self::Memory34 => ServerKind::Memory(Version::V3_4),
            Self::MemoryKeeper => ServerKind::Memory(Version::Keeper),
            Self::Real | Self::RealInRandomPieces => ServerKind::Real,
            Self::RealKeeper => ServerKind::RealKeeper,
        }
    }

    /// Returns how proxies split the bytes that they forward in this setting.
    pub(super) fn pieces(self) -> Pieces {
        match self {
            Self::MemoryBySingleBytes => Pieces::SingleBytes,
            Self::MemoryInRandomPieces | Self::RealInRandomPieces => Pieces::Random(seed()),
            Self::Memory
            | Self::Memory38
            | Self::Memory35
            | Self::Memory34
            | Self::MemoryKeeper
            | Self::MemoryByIo
            | Self::MemoryByIoOfSingleBytes
            | Self::Real
            | Self::RealKeeper => Pieces::AsTheyCome,
        }
    }
}

fn seed() -> u64 {
    static SEED: OnceLock<u64> = OnceLock::new();
    *SEED.get_or_init(|| {
        let seed = env::var("ZK_TESTING_SEED").map_or(0, |seed| seed.parse().expect("a seed is a number"));
        eprintln!("the random pieces are those of ZK_TESTING_SEED={seed}");
        seed
    })
}
