//! Changes the members of an ensemble: `reconfig`.

use clap::Args;
use zk_blocking::Wait;
use zk_proto::{Zxid, code::OpCode};

use super::server;
use crate::{
    failure::{About, Failure, Needs},
    options::Options,
    session,
};

const FORMAT: &str = "\
A server is written as in the configuration file, server.ID=HOST:PORT:PORT:ROLE;CLIENT-PORT:
  zk reconfig --join 'server.4=zk4:2888:3888:participant;2181'
  zk reconfig --leave 1,2

Servers allow this only with reconfigEnabled=true, and usually only to the super user. Remove a \
server before you shut it down permanently, and add a server only once it is running.";

/// Change the members of the ensemble, and print the new configuration
#[derive(Args, Debug)]
#[command(after_help = FORMAT)]
pub(crate) struct Reconfig {
    #[command(flatten)]
    change: Change,

    /// Only if the current configuration has this version, which is the last line of "zk config"
    #[arg(long, value_name = "VERSION", value_parser = version)]
    from: Option<Zxid>,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
struct Change {
    /// A server to add or change; may be repeated
    #[arg(long, value_name = "SERVER", conflicts_with = "members")]
    join: Vec<String>,

    /// The ids of servers to remove
    #[arg(long, value_name = "ID", value_delimiter = ',', conflicts_with = "members")]
    leave: Vec<u64>,

    /// A server of the complete new list, instead of --join and --leave; may be repeated
    #[arg(long, value_name = "SERVER")]
    members: Vec<String>,
}

fn version(text: &str) -> Result<Zxid, &'static str> {
    let digits = text.trim_prefix("0x");
    i64::from_str_radix(digits, 16).map(Zxid).map_err(|_| "expected a version in hexadecimal, such as 100000000")
}

impl Reconfig {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        let Change { join, leave, members } = &self.change;
        let leave = leave.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let join = join.join(",");
        let members = members.join(",");
        session::run(options, |session| {
            let mut request = session.client.reconfig();
            if !join.is_empty() {
                request = request.joining(&join);
            }
            if !leave.is_empty() {
                request = request.leaving(&leave);
            }
            if !members.is_empty() {
                request = request.members(&members);
            }
            if let Some(version) = self.from {
                request = request.from_config(version);
            }
            let reply = request.timeout(session.request_timeout).wait();
            let (data, stat) = reply
                .map_err(|error| Needs::WRITE.explain(error).of_operation(OpCode::Reconfig))
                .about("/zookeeper/config")?;
            server::print_config(&mut session.output, &data, &stat)
        })
    }
}
