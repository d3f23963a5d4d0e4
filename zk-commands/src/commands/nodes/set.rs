//! Replaces a node's data: `set`.

use clap::Args;
use serde_json::json;
use zk_proto::{
    client::Error,
    code::ErrorCode,
    record::{Acl, Stat},
    request::Create2,
};

use super::create::{stricter_default_acl, try_create, warn_if_data_is_entry};
use crate::{
    failure::{About, Exit, Failure},
    input::{data::Data, gzip::Gzip, node_path::NodePath},
    options::Options,
    output::json,
    runtime::Wait,
    session::{self, Session},
    tree::acl_entries,
};

/// The maximum number of attempts of `set --create`, if other clients keep creating and deleting
/// the node.
const ATTEMPTS: usize = 16;

/// Replace a node's data
#[derive(Args, Debug)]
pub(crate) struct Set {
    /// The node
    path: NodePath,

    #[command(flatten)]
    data: Data,

    /// Only if the node has this version
    #[arg(long, value_name = "N")]
    version: Option<i32>,

    /// Create the node if it does not exist. Its parent must exist
    #[arg(long, conflicts_with = "version")]
    create: bool,

    /// With --create: the ACL of a new node, such as auth::cdrwa,world:anyone:r, in place of the
    /// default ACL; may be repeated. An existing node keeps its ACL
    #[arg(long, value_name = "ACL", requires = "create", conflicts_with = "version")]
    acl: Vec<String>,

    /// Accept empty input from standard input or a pipe. Without this option, that is an error,
    /// because the command before the pipe may have failed
    #[arg(long)]
    allow_empty: bool,

    #[command(flatten)]
    gzip: Gzip,
}

impl Set {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        let acl = acl_entries::parse_new(&self.acl)?;
        // The name of the data's source, if that is standard input or a pipe.
        let pipe = self.data.pipe();
        let Some(data) = self.data.read(self.gzip.limit(options))? else {
            return Err(Failure::usage("no data: give it as an argument, with -f FILE, or \"-\" for standard input"));
        };
        if let Some(pipe) = pipe {
            if data.is_empty() && !self.allow_empty {
                let message = "it was empty, so the node was not changed (--allow-empty empties it)";
                return Err(Failure::new(Exit::Other, message).about(pipe));
            }
        }
        // In `--acl A B`, clap takes `B` for the data.
        warn_if_data_is_entry(&acl, &data);
        let acl = (!acl.is_empty()).then_some(&acl[..]);
        let data = self.gzip.pack(data)?;
        session::run(options, |session| {
            let stat = if self.create {
                set_or_create(session, options, &self.path, &data, acl)?
            } else {
                set(session, &self.path, &data, self.version).about(&self.path)?
            };
            session.output.print_if_json(|| json!({ "path": &*self.path, "stat": json::stat(&stat) }))
        })
    }
}

fn set(session: &Session, path: &str, data: &[u8], version: Option<i32>) -> Result<Stat, Error> {
    session.client.set_data(path, data).version(version).timeout(session.request_timeout).wait()
}

/// Sets the node's data, or creates the node if it is missing. Tries `set_data` first, because
/// that needs no permission on the parent.
fn set_or_create(
    session: &Session,
    options: &Options,
    path: &str,
    data: &[u8],
    acl: Option<&[Acl]>,
) -> Result<Stat, Failure> {
    let any_version = None;
    for _ in 0..ATTEMPTS {
        match set(session, path, data, any_version) {
            Err(error) if error.code() == Some(ErrorCode::NoNode) => {}
            outcome => return outcome.about(path),
        }
        // The default ACL may come from Kafka's setting `zookeeper.set.acl`. That ACL is
        // world-readable, so nodes that hold Kafka's secrets get a stricter one.
        let stricter_acl = stricter_default_acl(session, options, path)?;
        match try_create(session, &Create2 { acl: acl.or(stricter_acl.as_deref()), ..Create2::new(path, data) }) {
            Err(Error::Server(ErrorCode::NodeExists)) => {}
            Err(error) if error.code() == Some(ErrorCode::NoNode) => {
                let message = "the parent does not exist (\"zk create -p\" creates it)";
                return Err(Failure::new(Exit::NoNode, message).about(path));
            }
            outcome => return outcome.map(|created| created.stat).about(path),
        }
    }
    Err(Failure::new(Exit::Conflict, "other clients keep creating and deleting the node").about(path))
}
