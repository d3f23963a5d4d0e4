//! Sends a four-letter word to every server of the connect string.
//!
//! `Admin` implements `zk admin ruok`, and `WordCommand` parses the shorthand `zk ruok`.
//!
//! Monitors often send words to a plain port, although their settings turn on TLS for sessions. So
//! for a server without `tls://` or `tcp://`, the port decides: see `Query::on_either_port`.

use std::{io, sync::mpsc, thread, time::Duration};

use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand, builder::PossibleValue};
use serde_json::{Map, Value, json};
use zk_proto::{
    ConnectString, Security, Server,
    admin::{Answer, Connection, Status, Word},
    client::Error,
    tls::Tls,
};

use crate::{
    connection::{ServerConnection, is_tls_failure},
    failure::{Exit, Failure, result_after_printing},
    options::Options,
    output::Output,
};

/// How long a port may be silent before TLS is tried too. A TLS port waits for more than four
/// bytes. A plain port that takes longer only gets a needless connection.
const TLS_DELAY: Duration = Duration::from_millis(100);

/// The first byte of an alert, with which a TLS port may answer plain text.
const TLS_ALERT: u8 = 21;

/// Send a four-letter word to every server of the connect string
///
/// This needs no session, and also works on servers without a quorum. "zk ruok" is short for "zk
/// admin ruok". Every word has such a shorthand except stat, because "zk stat" prints the stat of a
/// node. With several servers, each output line begins with the server's address.
///
/// Servers answer only words that their configuration allows (4lw.commands.whitelist), by default
/// only srvr.
///
/// If TLS is configured, the word works on a TLS port and on a plain one. It contains no secret, so
/// zk sends plain text, and also tries TLS if no answer begins within 100 ms. The first answer
/// wins. Write tls://HOST:PORT or tcp://HOST:PORT to allow only one of the two. Without tls://,
/// each word for a TLS port raises the server's zk_unsuccessful_handshake and zk_auth_failed_count.
#[derive(Args, Debug)]
pub(crate) struct Admin {
    #[arg(value_parser = WordParser)]
    pub(crate) word: Word,
}

/// A four-letter word that is used as a command.
#[derive(Debug)]
pub(crate) struct WordCommand(pub(crate) Word);

impl WordCommand {
    /// Returns the words that are not names of other commands.
    fn words() -> impl Iterator<Item = Word> {
        Word::ALL.iter().copied().filter(|word| *word != Word::Stat)
    }
}

impl Subcommand for WordCommand {
    fn augment_subcommands(command: Command) -> Command {
        // Hidden, because the list of commands would be too long; "zk admin --help" lists them.
        let command_of = |word: Word| Command::new(word.as_str()).about(about(word)).hide(true);
        command.subcommands(Self::words().map(command_of))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Self::words().any(|word| word.as_str() == name)
    }
}

impl FromArgMatches for WordCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let word = matches.subcommand_name().and_then(|name| name.parse().ok());
        word.map(Self).ok_or_else(|| clap::Error::new(clap::error::ErrorKind::InvalidSubcommand))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Lets clap parse the words and list them.
#[derive(Clone)]
struct WordParser;

impl clap::builder::TypedValueParser for WordParser {
    type Value = Word;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&clap::Arg>,
        value: &std::ffi::OsStr,
    ) -> Result<Word, clap::Error> {
        let names = clap::builder::PossibleValuesParser::new(Word::ALL.iter().map(|word| word.as_str()));
        let name = names.parse_ref(command, argument, value)?;
        name.parse().map_err(|_| clap::Error::new(clap::error::ErrorKind::InvalidValue))
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(Word::ALL.iter().map(|word| PossibleValue::new(word.as_str()).help(about(*word)))))
    }
}

fn about(word: Word) -> &'static str {
    word.about().trim_end_matches('.')
}

impl Admin {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        let connect: ConnectString = options.servers()?.parse().map_err(|error| Failure::from(Error::from(error)))?;
        let servers: Vec<&Server> = connect.servers.iter().collect();
        let tls = match servers.iter().find(|server| server.security == Security::Tls) {
            Some(server) => Some(required_tls(options, server)?),
            None => None,
        };
        let mut output = Output::new(options);
        let mut last_failure = None;
        let answers = Query { word: self.word, options, tls }.on_all(&servers);
        let prefix_with_server = servers.len() > 1;
        let mut printed = Ok(());
        for (server, answer) in servers.iter().zip(answers) {
            match answer {
                // After an output error, only collect the failures.
                Ok(text) => printed = printed.and_then(|()| self.print(&mut output, server, prefix_with_server, &text)),
                // Print each failure except the last, which is returned for the caller to print.
                Err(failure) => {
                    if let Some(previous) = last_failure.replace(failure.at_server(server)) {
                        _ = previous.print(options.json);
                    }
                }
            }
        }
        // A server's failure decides the exit code even if stdout was closed early, as by `head`.
        result_after_printing(printed.and_then(|()| output.flush()), last_failure)
    }

    fn print(&self, output: &mut Output, server: &Server, prefix_with_server: bool, text: &str) -> Result<(), Failure> {
        if output.is_json() {
            let answer = answer_value(Answer::parse(self.word, text));
            let word = self.word.as_str();
            return output.value(&json!({ "server": server.to_string(), "word": word, "answer": answer }));
        }
        text.lines().try_for_each(|line| {
            if prefix_with_server { output.line(format_args!("{server}\t{line}")) } else { output.line(line) }
        })
    }
}

/// Loads the TLS files for a server that is written as `tls://`.
fn required_tls(options: &Options, server: &Server) -> Result<Tls, Failure> {
    let message = "this server requires TLS: add --tls or --tls-ca FILE, or name its plain-text port, without tls://";
    load_tls(options)?.ok_or_else(|| Failure::usage(message).about(server))
}

fn load_tls(options: &Options) -> Result<Option<Tls>, Failure> {
    Ok(options.tls()?.build()?)
}

/// A word, and the settings with which to send it.
struct Query<'a> {
    word: Word,
    options: &'a Options,
    /// Set if any server is written as `tls://`. Otherwise the files are loaded only for a port
    /// that is silent, so that a plain port works even if they are unusable.
    tls: Option<Tls>,
}

impl Query<'_> {
    /// Queries the servers in parallel, so that those that are down time out together.
    fn on_all(&self, servers: &[&Server]) -> Vec<Result<String, Failure>> {
        thread::scope(|scope| {
            let threads: Vec<_> = servers.iter().map(|&server| scope.spawn(move || self.on_one(server))).collect();
            threads.into_iter().map(|thread| thread.join().expect("the thread does not panic")).collect()
        })
    }

    fn on_one(&self, server: &Server) -> Result<String, Failure> {
        let tls = match server.security {
            Security::Tls => self.tls.as_ref(),
            Security::Plain => None,
            _ => return self.on_either_port(server),
        };
        self.text(self.open(server, tls).and_then(|connection| connection.query(self.word)))
    }

    /// Sends the word in plain text. If no answer begins within [`TLS_DELAY`], and TLS is
    /// configured, also sends it over TLS. The first answer wins.
    ///
    /// Plain text comes first, because a plain port takes the start of a TLS handshake for the
    /// length of a request of 369 MB. It logs a warning, or even waits for that request.
    fn on_either_port(&self, server: &Server) -> Result<String, Failure> {
        let mut plain = self.open(server, None).map_err(connection_failure)?;
        plain.send(self.word).map_err(connection_failure)?;
        if has_plain_answer(&plain, TLS_DELAY) {
            return self.text(plain.receive());
        }
        match self.tls.clone().map_or_else(|| load_tls(self.options), |tls| Ok(Some(tls))) {
            Ok(Some(tls)) => self.race_with_tls(server, plain, tls),
            Ok(None) => self.text(plain.receive()),
            // The port may be plain and slow.
            Err(failure) => match plain.peek(self.options.timeout()) {
                Some(TLS_ALERT) => Err(failure),
                Some(_) => self.text(plain.receive()),
                None => Err(failure.with_note("the port gave no answer in plain text").with_exit(Exit::Connection)),
            },
        }
    }

    /// Sends the word over TLS while `plain` still waits for its answer.
    fn race_with_tls(&self, server: &Server, plain: ServerConnection, tls: Tls) -> Result<String, Failure> {
        let word = self.word;
        let timeout = self.options.timeout();
        let server = server.clone();
        let (plain_sender, outcomes) = mpsc::channel();
        let tls_sender = plain_sender.clone();
        // The threads are not joined, because the loser may wait until its timeout.
        thread::spawn(move || {
            let has_answer = has_plain_answer(&plain, timeout);
            let _ =
                plain_sender.send(if has_answer { Outcome::PlainAnswer(plain) } else { Outcome::NoPlainAnswer(plain) });
        });
        thread::spawn(move || {
            let received = match ServerConnection::open(&server, Some(&tls), timeout) {
                Err(error) if !is_tls_failure(&error) => return,
                opened => opened.and_then(|connection| connection.query(word)),
            };
            let _ = tls_sender.send(Outcome::Tls(received));
        });

        let mut unanswered = None;
        for outcome in &outcomes {
            match outcome {
                Outcome::PlainAnswer(plain) => return self.text(plain.receive()),
                Outcome::NoPlainAnswer(plain) => unanswered = Some(plain),
                // With `client.portUnification`, a port serves both, and may refuse only TLS.
                Outcome::Tls(received) => {
                    return self.text(received).or_else(|failure| match outcomes.recv_timeout(TLS_DELAY) {
                        Ok(Outcome::PlainAnswer(plain)) => self.text(plain.receive()),
                        _ => Err(failure),
                    });
                }
            }
        }
        self.text(unanswered.expect("the thread returns the connection").receive())
    }

    fn open(&self, server: &Server, tls: Option<&Tls>) -> io::Result<ServerConnection> {
        ServerConnection::open(server, tls, self.options.timeout())
    }

    fn text(&self, received: io::Result<Vec<u8>>) -> Result<String, Failure> {
        let received = received.map_err(connection_failure)?;
        // The server may have refused the word, for example because it is not on the whitelist.
        match self.word.text(&received) {
            Ok(text) => Ok(text.to_string()),
            Err(why) => Err(Failure::new(Exit::Other, format_args!("{}: {why}", self.word))),
        }
    }
}

/// How one of the two attempts of [`Query::race_with_tls`] has ended.
enum Outcome {
    /// An answer has begun on this connection.
    PlainAnswer(ServerConnection),
    NoPlainAnswer(ServerConnection),
    /// The port speaks TLS. Otherwise that attempt has no outcome.
    Tls(io::Result<Vec<u8>>),
}

/// Returns whether an answer in plain text begins within `limit`.
fn has_plain_answer(plain: &ServerConnection, limit: Duration) -> bool {
    plain.peek(limit).is_some_and(|first| first != TLS_ALERT)
}

fn connection_failure(error: io::Error) -> Failure {
    Failure::new(Exit::Connection, error)
}

/// Converts a server's answer for `--json`.
fn answer_value(answer: Answer) -> Value {
    match answer {
        Answer::Status(status) => status_value(&status),
        Answer::Pairs(pairs) => pairs_value(pairs.iter()),
        Answer::Connections(connections) => connections.iter().map(connection_value).collect(),
        Answer::WatchSummary(summary) => {
            json!({ "connections": summary.connections, "paths": summary.paths, "watches": summary.watches })
        }
        Answer::PathsBySession(sessions) => {
            let paths = sessions.into_iter().map(|(session, paths)| (session.to_string(), json!(paths)));
            Value::Object(paths.collect())
        }
        Answer::SessionsByPath(paths) => {
            let texts =
                |sessions: Vec<zk_proto::SessionId>| sessions.iter().map(ToString::to_string).collect::<Vec<_>>();
            Value::Object(paths.into_iter().map(|(path, sessions)| (path, json!(texts(sessions)))).collect())
        }
        Answer::ReadOnly(is_read_only) => json!({ "readOnly": is_read_only }),
        Answer::Text(text) => Value::String(text),
        // Formats that this version does not know.
        other => Value::String(format!("{other:?}")),
    }
}

fn status_value(status: &Status) -> Value {
    let latency =
        status.latency.map(|latency| json!({ "min": latency.min_ms, "avg": latency.avg_ms, "max": latency.max_ms }));
    let mut value = json!({
        "version": status.version,
        "readOnly": status.is_read_only,
        "latency": latency,
        "received": status.received,
        "sent": status.sent,
        "connections": status.connections,
        "outstanding": status.outstanding,
        "zxid": status.zxid.map(|zxid| zxid.to_string()),
        "mode": status.mode.as_ref().map(ToString::to_string),
        "nodeCount": status.node_count,
    });
    // `stat` also lists the client connections, with less detail than `cons`. `srvr` does not.
    if !status.connections_in_short.is_empty() {
        value["clients"] = status.connections_in_short.iter().map(connection_value).collect();
    }
    // Lines of the answer for which `Status` has no field.
    for (name, text) in &status.others {
        value[name] = json!(text);
    }
    value
}

fn connection_value(connection: &Connection) -> Value {
    let mut value = pairs_value(connection.values.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    value["peer"] = json!(connection.peer);
    value
}

/// Converts whole numbers to JSON numbers, and everything else to strings.
fn pairs_value<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Value {
    let number = |text: &str| text.parse::<i64>().map_or_else(|_| json!(text), Value::from);
    Value::Object(pairs.map(|(name, text)| (name.to_string(), number(text))).collect::<Map<_, _>>())
}
