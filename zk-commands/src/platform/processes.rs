//! Lists the processes of a Unix system: from Linux's `/proc`, or else with `ps`, as on macOS.

use std::{
    collections::BTreeSet,
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    os::unix::process::CommandExt,
    path::Path,
    process::{self, Command},
};

use rustix::process::{Pid, Signal, kill_process};

/// Limits the search for processes to suspend. One that `zk` may not signal can keep starting more.
const MAX_SUSPEND_ROUNDS: usize = 8;

/// A process id and its start time, because ids are reused.
pub(super) type Identity = (i32, u64);

#[derive(Clone, Copy)]
pub(super) struct Process {
    pub(super) id: i32,
    pub(super) parent: i32,
    pub(super) group: i32,
    /// Only `/proc` has it.
    pub(super) session: Option<i32>,
    /// The start time, or a hash of it.
    started: u64,
    pub(super) has_ended: bool,
}

impl Process {
    fn parse_stat(stat: &str) -> Option<Self> {
        // The program's name is in parentheses, and may contain any character.
        let (id, rest) = stat.split_once(" (")?;
        let fields: Vec<_> = rest.rsplit_once(") ")?.1.split(' ').collect();
        // Indices into `fields`: each is the field's number in proc(5), minus 3.
        const STATE: usize = 0;
        const PPID: usize = 1;
        const PGRP: usize = 2;
        const SESSION: usize = 3;
        const NUM_THREADS: usize = 17;
        const STARTTIME: usize = 19;
        let number = |index: usize| fields.get(index)?.parse::<i32>().ok();
        Some(Self {
            id: id.parse().ok()?,
            parent: number(PPID)?,
            group: number(PGRP)?,
            session: Some(number(SESSION)?),
            started: fields.get(STARTTIME)?.parse().ok()?,
            // Zombie or dead. The state is that of the main thread, so also check that no other
            // thread remains.
            has_ended: matches!(fields[STATE], "Z" | "X") && number(NUM_THREADS)? <= 1,
        })
    }

    fn parse_ps_line(line: &str) -> Option<Self> {
        let fields: Vec<_> = line.split_whitespace().collect();
        let [id, parent, group, state, start_time @ ..] = &fields[..] else { return None };
        let mut started = DefaultHasher::new();
        start_time.hash(&mut started);
        Some(Self {
            id: id.parse().ok()?,
            parent: parent.parse().ok()?,
            group: group.parse().ok()?,
            session: None,
            started: started.finish(),
            has_ended: state.starts_with('Z'),
        })
    }

    pub(super) fn identity(&self) -> Identity {
        (self.id, self.started)
    }

    /// Returns whether the process was started with `entry` (`NAME=value`) in its environment. Only
    /// `/proc` tells that, and not for the processes of other users.
    pub(super) fn has_in_environment(&self, entry: &str) -> bool {
        let environment = fs::read(format!("/proc/{}/environ", self.id)).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|found| found == entry.as_bytes())
    }

    pub(super) fn send(&self, signal: Signal) {
        // Errors are ignored, because the caller checks afterwards whether the process has ended.
        if let Some(id) = Pid::from_raw(self.id) {
            _ = kill_process(id, signal);
        }
    }
}

/// Returns whether `/proc` has this process, and it has not ended.
pub(super) fn is_in_procfs(identity: Identity) -> bool {
    let stat = fs::read(format!("/proc/{}/stat", identity.0)).unwrap_or_default();
    Process::parse_stat(&String::from_utf8_lossy(&stat)).is_some_and(|now| now.identity() == identity && !now.has_ended)
}

/// Returns the name of a process's program, from `/proc`. Its arguments may contain secrets.
pub(super) fn program_name(id: i32) -> Option<String> {
    Some(fs::read_to_string(format!("/proc/{id}/comm")).ok()?.trim_end().into())
}

pub(super) fn has_procfs() -> bool {
    Path::new("/proc/self/stat").exists()
}

/// Returns all processes, or none if they cannot be listed.
pub(super) fn all() -> Vec<Process> {
    if has_procfs() {
        return from_procfs();
    }
    // `PATH` may lack the system's `ps`, or have another program of that name.
    ["/bin/ps", "ps"].into_iter().find_map(from_ps).unwrap_or_default()
}

/// Returns all processes, or none if the system has no `/proc` of Linux.
pub(super) fn from_procfs() -> Vec<Process> {
    // After `unshare --pid` alone, `/proc` has the ids of another namespace. Signals to them would
    // hit unrelated processes.
    if !fs::read_link("/proc/self").is_ok_and(|id| id == Path::new(&process::id().to_string())) {
        return Vec::new();
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbered = entries.filter(|entry| entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit));
    let stats = numbered.filter_map(|entry| fs::read(entry.path().join("stat")).ok());
    stats.filter_map(|stat| Process::parse_stat(&String::from_utf8_lossy(&stat))).collect()
}

fn from_ps(program: &str) -> Option<Vec<Process>> {
    let mut ps = Command::new(program);
    // Each column needs its own `-o`: on BSD, all text after `=` is the column's title.
    ps.args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "stat=", "-o", "lstart="]);
    // `COLUMNS` would truncate the lines. In the group of `zk`, Ctrl-C would end `ps`.
    let output = ps.env_remove("COLUMNS").process_group(0).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).lines().filter_map(Process::parse_ps_line).collect())
}

/// Returns the processes that match `is_root`, followed by all their descendants.
pub(super) fn with_descendants(all: Vec<Process>, is_root: impl Fn(&Process) -> bool) -> Vec<Process> {
    let (mut found, mut others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_root);
    loop {
        let parents: BTreeSet<_> = found.iter().map(|process| process.id).collect();
        let children: Vec<_>;
        (children, others) = others.into_iter().partition(|process| parents.contains(&process.parent));
        if children.is_empty() {
            return found;
        }
        found.extend(children);
    }
}

/// Suspends the processes that `find` returns, until it returns no new ones. None of them can then
/// start another. Returns them in the order in which they were found.
pub(super) fn suspend(mut find: impl FnMut() -> Vec<Process>) -> Vec<Process> {
    let mut suspended = Vec::new();
    let mut seen = BTreeSet::new();
    for _ in 0..MAX_SUSPEND_ROUNDS {
        let mut new = find();
        new.retain(|process| seen.insert(process.identity()));
        if new.is_empty() {
            break;
        }
        for process in &new {
            process.send(Signal::STOP);
        }
        suspended.extend(new);
    }
    suspended
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_ps_tells_a_zombie_and_a_reused_id_from_the_running_process() {
        let parse = |line| Process::parse_ps_line(line).unwrap();
        let running = parse("  501   499   498 S+   Mon Mar  2 09:15:07 2026    ");
        let zombie = parse("501 1 498 Z+ Mon Mar  2 09:15:07 2026");
        let successor = parse("  501   499   498 S+   Mon Mar  2 11:40:00 2026    ");

        assert_eq!([running.id, running.parent, running.group], [501, 499, 498]);
        assert!(zombie.has_ended && !running.has_ended);
        assert_eq!(running.identity(), zombie.identity());
        assert_ne!(running.identity(), successor.identity());
    }
}
