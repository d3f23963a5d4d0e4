//! The network and server conditions under which the cost table measures each client program. A
//! `scale` above 1 makes them harder.
//!
//! Fleet programs run under routine events instead, with the network and server of `Near`.

use std::time::Duration;

use zk_simulator::sim::scripted::{Capacity, Controls};

use self::Condition::{Busy, Deploy, Disk, Downstream, Far, Near, Pause, Restart, ScaleUp, Silent, Thin};

pub(crate) const CONDITIONS: [Condition; 8] = [Near, Far, Thin, Busy, Disk, Restart, Pause, Silent];
pub(crate) const ROUTINE_EVENTS: [Condition; 3] = [Deploy, ScaleUp, Downstream];

/// Each differs from `Near` in one respect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    /// A round trip of 10 ms, and 100 MB/s.
    Near,
    /// A round trip of 50 ms.
    Far,
    /// Low bandwidth: 2 MB/s for each connection.
    Thin,
    /// The server handles 500 requests a second.
    Busy,
    /// A slow disk: each fsync of the transaction log takes 0.6 s.
    Disk,
    /// All connections break, and new ones are refused for 1 s.
    Restart,
    /// The server reads nothing for 2 s.
    Pause,
    /// The server's host dies without closing its connections.
    Silent,
    /// A rolling deploy replaces 20 processes, one after the other.
    Deploy,
    /// The fleet grows from 5 processes to 100.
    ScaleUp,
    /// A service that all 20 processes depend on fails for 5 s. Then one of them restarts.
    Downstream,
}

impl Condition {
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn round_trip(self, scale: f64) -> Duration {
        if self == Far { Duration::from_millis(50).mul_f64(scale) } else { Duration::from_millis(10) }
    }

    pub(crate) fn capacity(self, scale: f64) -> Capacity {
        let ample = Capacity { bytes_per_second: 100_000_000, requests_per_second: 200_000, fsync: Duration::ZERO };
        match self {
            Thin => Capacity { bytes_per_second: (2e6 / scale) as usize, ..ample },
            Busy => Capacity { requests_per_second: (500.0 / scale) as usize, ..ample },
            Disk => Capacity { fsync: Duration::from_millis(600).mul_f64(scale), ..ample },
            Near | Far | Restart | Pause | Silent | Deploy | ScaleUp | Downstream => ample,
        }
    }

    pub(crate) async fn cause_fault(self, controls: &Controls, scale: f64) {
        match self {
            Restart => controls.restart(Duration::from_secs(1).mul_f64(scale)).await,
            Pause => controls.pause(Duration::from_secs(2).mul_f64(scale)),
            Silent => controls.silence(),
            Near | Far | Thin | Busy | Disk => {}
            // These happen to the program's processes, so `Fleet` causes them.
            Deploy | ScaleUp | Downstream => {}
        }
    }
}
