//! A network namespace for this program, in which packets can get lost.

use std::{
    env,
    io::{self, ErrorKind},
    os::unix::process::CommandExt,
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
};

/// The environment variable that tells the re-executed program that it is in the namespace.
const IN_NAMESPACE: &str = "ZK_LOSSES_OWN_NETWORK";

/// The `tc` commands that give the loopback device two traffic classes. Class 1:1, the default,
/// forwards packets. Class 1:2 drops them, because its queue has length 0.
const TRAFFIC_CLASS_SETUP: [&str; 4] = [
    "qdisc add dev lo root handle 1: htb default 1",
    "class add dev lo parent 1: classid 1:1 htb rate 10gbit quantum 60000",
    "class add dev lo parent 1: classid 1:2 htb rate 10gbit quantum 60000",
    "qdisc add dev lo parent 1:2 pfifo limit 0",
];

/// Re-executes this program in a new network namespace, where dropping packets harms no other
/// program. Called again by the re-executed program, it sets up the loopback device and returns.
pub(crate) fn enter_own_network() -> io::Result<()> {
    if env::var_os(IN_NAMESPACE).is_none() {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net"]).arg(env::current_exe()?).args(env::args_os().skip(1));
        // `exec` returns only if it fails.
        return Err(command.env(IN_NAMESPACE, "yes").exec());
    }
    run("ip", "link set lo up")?;
    TRAFFIC_CLASS_SETUP.into_iter().try_for_each(|arguments| run("tc", arguments))
}

fn run(program: &str, arguments: &str) -> io::Result<()> {
    let status = Command::new(program).args(arguments.split(' ')).status();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(io::Error::other(format!("`{program} {arguments}` failed: {status}"))),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(io::Error::other(format!("{program} is missing: install iproute2")))
        }
        Err(error) => Err(error),
    }
}

/// A guard that discards all packets from or to some ports for as long as it exists.
pub(crate) struct DroppedPorts {
    /// The `tc` priority of the filters, which identifies them for removal.
    priority: u32,
}

impl DroppedPorts {
    pub(crate) fn new(ports: Vec<u16>) -> io::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let dropped = Self { priority: NEXT.fetch_add(1, Ordering::Relaxed) };
        for port in ports {
            for end in ["sport", "dport"] {
                // Send packets from or to this port to class 1:2, which drops them.
                let filter = format!("prio {} u32 match ip {end} {port} 0xffff flowid 1:2", dropped.priority);
                run("tc", &format!("filter add dev lo parent 1: protocol ip {filter}"))?;
            }
        }
        Ok(dropped)
    }
}

impl Drop for DroppedPorts {
    fn drop(&mut self) {
        let removed = run("tc", &format!("filter del dev lo parent 1: prio {}", self.priority));
        removed.expect("`tc` should remove the packet filters");
    }
}
