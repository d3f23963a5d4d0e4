//! Prints the ensemble's configuration and the client's identity: `config` and `whoami`.

use clap::Args;
use serde_json::{Map, json};
use zk_proto::{code::OpCode, record::Stat};

use crate::{
    failure::{About, Failure},
    options::Options,
    output::{Output, json},
    session,
};

/// Print the members and the version of the ensemble's configuration
///
/// This is the data of the servers' node /zookeeper/config, even with a chroot.
#[derive(Args, Debug)]
pub(crate) struct Config {}

impl Config {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        session::run(options, |session| {
            let (data, stat) = session.read(session.client.get_config()).about("/zookeeper/config")?;
            print_config(&mut session.output, &data, &stat)
        })
    }
}

/// Prints a configuration, which consists of lines `name=value`.
pub(crate) fn print_config(output: &mut Output, data: &[u8], stat: &Stat) -> Result<(), Failure> {
    if !output.is_json() {
        return output.data(data);
    }
    let text = String::from_utf8_lossy(data);
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let values: Map<_, _> = pairs.map(|(name, value)| (name.to_string(), value.into())).collect();
    output.value(&json!({ "config": values, "stat": json::stat(stat) }))
}

/// Print the identities that the server has verified for this connection
#[derive(Args, Debug)]
pub(crate) struct WhoAmI {}

impl WhoAmI {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        session::run(options, |session| {
            let identities = session.read(session.client.who_am_i()).of_operation(OpCode::WhoAmI)?;
            identities.iter().try_for_each(|identity| {
                let scheme = identity.auth_scheme.as_deref().unwrap_or_default();
                let user = identity.user.as_deref().unwrap_or_default();
                session
                    .output
                    .print_json_or_text(|| json!({ "scheme": scheme, "user": user }), || format!("{scheme}: {user}"))
            })
        })
    }
}
