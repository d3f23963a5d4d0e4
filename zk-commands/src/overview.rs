//! The help of `zk` itself: the commands by task, and what all of them share.

use clap::Command;

/// The headings of the list of commands. A command that no group names is not listed.
const GROUPS: &[(&str, &[&str])] = &[
    ("Nodes", &["ls", "get", "stat", "create", "set", "edit", "rm", "multi", "sync"]),
    ("Trees", &["tree", "find", "du", "ephemerals", "cp", "mv", "diff", "quota"]),
    ("Files and other ensembles", &["export", "import", "upload", "download", "mirror"]),
    ("Coordination", &["watch", "wait", "lock", "elect"]),
    ("Access control", &["acl", "digest", "x509", "whoami"]),
    ("Servers", &["doctor", "admin", "config", "reconfig", "log", "snapshot"]),
    ("Shell and help", &["shell", "completion", "help"]),
];

/// The options that `zk -h` lists.
const COMMON_OPTIONS: &[&str] = &["help", "version", "servers", "auth-file", "json", "timeout"];

const SHORT_FOOTER: &str = "\
\"zk help COMMAND\" describes a command. \"zk --help\" adds examples, the other options (such as SASL \
and TLS), the environment and the exit codes.";

/// The end stays on the screen, so it has what most readers look for.
const LONG_FOOTER: &str = "\
Data is an argument, the contents of a file (-f FILE), or standard input (-). Binary \
data is printed unchanged to a file or a pipe, and escaped on a terminal.

With --json, each result is a JSON value on its own line. So is each error, on standard error, \
except for errors in the command line. The field \"data\" contains text; binary data is in the field \
\"base64\". Zxids and session ids are strings (\"0x1f\").

--auth and --auth-file override ZK_AUTH, and an --auth after the command's name overrides every \
--auth before the name. The file of --auth-file must contain credentials.

Other users can read options in the process list. So the commands that can run without end refuse \
--auth, a password in --sasl, and PEM text in --tls-key: lock, elect, watch, mirror --follow, \
create -e, wait without --timeout, and shell at a terminal. Use a variable or a file.

The options for PEM files also accept PEM text instead of a file name. If a variable or the \
properties name only tcp:// servers, --tls and --tls-ca would have no effect, so they cause an \
error.

A trust store in the properties of --client-config turns on --tls-accept-common-name, unless an \
option or a variable overrides that store. With Kafka's zookeeper.set.acl=true, all clients may \
read new nodes, and only their creator may change them. Only the creator may read the nodes in \
which Kafka keeps secrets. For create, multi and copies without ACLs, the same goes for a new node \
if not all clients may read its nearest existing ancestor.

Pipes can be read only once. That is enough for --auth-file. But zk reads the following files \
again, and refuses an empty pipe, so use regular files for them:
  - Java's files are read again for a line of \"zk shell\" that has its own
    credentials or TLS options.
  - TLS certificates, keys and password files are read again for each
    additional session. \"zk doctor\" and --other open additional sessions, and
    so does a line of the shell that has its own servers, credentials or TLS
    options.

zk refuses input beyond these limits. For compressed input, they apply to the unpacked size:
  - the data of a node (create, set, edit, upload): --max-size; with --gzip,
    64 MiB before packing
  - a file of \"zk export\": none for the file; for the JSON of one node, six
    times --max-size plus 1 MiB
  - exports of other programs, multi, \"rm -\", a line of \"zk shell\":
    256 MiB, and a million words in a line; the operations of multi must fit
    --max-size
  - --auth-file: 1 MiB

A named pipe must get a writer within 10 s. upload, log and snapshot take only regular files.

Environment (an unknown name that looks like a security setting is an error):
  ZK_SERVERS                   as --servers
  ZK_SESSION_TIMEOUT           as --session-timeout
  ZK_REQUEST_TIMEOUT           as --timeout, for each reply
  ZK_BALANCED_SERVERS          as --balanced-servers
  ZK_DEFAULT_ACL               the default ACL, such as auth::cdrwa
  ZK_CONTAINER_ANCESTORS       as --container-ancestors: true or false
  ZK_COMPATIBLE_WITH_3_4       as --compatible-with-3-4: true or false
  ZK_AUTH                      as --auth, but not in the process list
  ZK_SASL                      as --sasl, but not in the process list
  ZK_JAAS                      as --jaas
  ZK_CLIENT_CONFIG             as --client-config
  ZK_TLS                       as --tls: true or false
  ZK_TLS_CA                    as --tls-ca
  ZK_TLS_CERT                  as --tls-cert
  ZK_TLS_KEY                   as --tls-key
  ZK_TLS_CRL                   as --tls-crl
  ZK_TLS_NAME                  as --tls-name
  ZK_TLS_KEY_STORE             as --tls-key-store
  ZK_TLS_KEY_ALIAS             as --tls-key-alias
  ZK_TLS_TRUST_STORE           as --tls-trust-store
  ZK_TLS_ACCEPT_COMMON_NAME    as --tls-accept-common-name: true or false
  ZK_TLS_KEY_PASSWORD          the key's password
  ZK_TLS_KEY_STORE_PASSWORD    the key store's password
  ZK_TLS_TRUST_STORE_PASSWORD  the trust store's password
With _FILE appended, a password's variable names a file that contains it. An option replaces its \
variable, and both replace a property of --client-config. But without -s, it is an error if \
ZK_SERVERS differs from the zookeeper.connect of that option's file, or if neither names servers.

Exit codes:
  0  success
  1  any other error
  2  the command line is wrong, or lacks the option that confirms a change
  3  the node does not exist
  4  conflict: the node has another version, exists already, or has children
  5  permission denied, or the credentials were refused
  6  no server could be reached, a request timed out, or the session ended
  7  doctor has found a problem
  8  import has written all nodes, but has skipped a sequence counter
lock and elect return the exit code of their command, and have further ones: see their help.
An interrupted command closes its session and then ends by the signal, which shells show as 130 \
(Ctrl-C) or 143. Output to a closed pipe, as with \"| head\", is not an error.

Examples:
  zk ls /                                list the children of the root
  zk -s zk1:2181,zk2:2181/app tree /     draw a tree, with /app as the root
  zk create -p /app/config '{\"a\": 1}'    create a node and missing parents
  zk get /app/config | jq .a             print its data unchanged
  zk set --version 3 /app/config -f new  exit code 4 if it has changed since
  zk watch -R /app                       print changes of a tree, line by line
  zk lock /locks/backup -- ./backup.sh   run a command on one machine at a time
  zk export /app > app.json && zk import /copy app.json
  zk mntr                                the metrics of every server
  zk doctor                              check every server and list problems";

/// Gives `zk` the help that `zk -h` prints.
pub(crate) fn short(zk: Command) -> Command {
    let zk = zk.mut_args(|arg| {
        let is_common = arg.get_long().is_some_and(|name| COMMON_OPTIONS.contains(&name));
        if is_common { arg } else { arg.hide(true) }
    });
    with_groups(zk).after_help(SHORT_FOOTER)
}

/// Gives `zk` the help that `zk --help` prints.
pub(crate) fn long(zk: Command) -> Command {
    with_groups(zk).after_help(LONG_FOOTER)
}

/// Replaces clap's list of commands, which can have only one heading.
fn with_groups(zk: Command) -> Command {
    let groups: String = GROUPS.iter().map(|(heading, names)| render_group(&zk, heading, names) + "\n").collect();
    let template = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}{{all-args}}{{after-help}}");
    zk.mut_subcommands(|command| command.hide(true)).override_usage("zk [OPTIONS] <COMMAND>").help_template(template)
}

/// Renders a group as the commands of another program, so that clap fits it to the terminal.
fn render_group(zk: &Command, heading: &'static str, names: &'static [&'static str]) -> String {
    let about = |name| zk.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
    let mut group = Command::new("zk")
        .subcommands(names.iter().map(|name| Command::new(name).about(about(name))))
        .subcommand_help_heading(heading)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .max_term_width(100)
        .help_template("{all-args}");
    group.render_help().to_string()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn each_visible_command_is_in_one_group() {
        let zk = crate::args::Cli::command();
        let mut visible: Vec<_> =
            zk.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        visible.sort_unstable();
        grouped.sort_unstable();

        assert_eq!(grouped, visible);
    }
}
