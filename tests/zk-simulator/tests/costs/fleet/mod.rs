//! The programs whose costs `fleet.txt` records. Each runs many copies of a process, written as the
//! guide writes it, through a routine event.

mod callers;
mod owners;
mod processes;
mod workers;

use crate::programs::Program;

pub(crate) const FLEET_PROGRAMS: &[Program] = &[
    Program { name: "fleet-workers", run: |run| Box::pin(workers::send_mails(run)) },
    Program { name: "fleet-callers", run: |run| Box::pin(callers::call_instances(run)) },
    Program { name: "fleet-partitions", run: |run| Box::pin(owners::consume_partitions(run)) },
    Program { name: "fleet-leader", run: |run| Box::pin(owners::lead(run)) },
];
