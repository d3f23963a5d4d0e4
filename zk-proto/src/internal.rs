//! What the other crates of this workspace need. Not part of the API: any release may change it.

#[cfg(feature = "test-hooks")]
pub use crate::client::idle::Idling;
#[cfg(feature = "client")]
pub use crate::client::{
    driver::{ConnectorIo, Network, PumpDialer, StreamIo, drive_with_read_pause, first_chunk, standby},
    inspect::Inspection,
};
#[cfg(feature = "signal")]
pub use crate::system::stop_signal::StopSignal;
#[cfg(feature = "client")]
pub use crate::system::{LogThread, sleep_time::SleepTime};
#[cfg(feature = "std")]
pub use crate::system::{is_regular, log_or_skip, read_file, wait_for_pipe};
#[cfg(feature = "tls")]
pub use crate::tls::{input::is_file_contents, provider::default_provider};
pub use crate::{
    acl::digest_hash::lacks_hash,
    path::chroot::{OPTION_MARKS, find_stray_character, hide_options},
    rng::split_mix,
    session::{
        link::phase::TRANSITIONS,
        liveness::{Fraction, MAX_SILENCE},
    },
};
