//! Tab completion. `zk completion` prints a script for bash, zsh or fish. To complete a node path,
//! that script runs `zk complete`, which asks the server for the matching nodes.

mod quoting;

use std::{
    any::TypeId,
    io::{self, Write},
    time::Duration,
};

use clap::{Args, Command, FromArgMatches, ValueEnum, ValueHint, error::ErrorKind};
use clap_complete::{
    Generator,
    shells::{Bash, Fish, Zsh},
};
use zk_blocking::Wait;
use zk_proto::client::{Client, Error};

use self::quoting::LastWord;
use crate::{
    failure::Failure,
    input::{node_path::NodePath, words::words},
    options::Options,
    session,
    text::escape,
};

const INSTALL_HELP: &str = "\
For instance:
  bash   zk completion bash > ~/.local/share/bash-completion/completions/zk
  zsh    zk completion zsh > \"${fpath[1]}/_zk\"
  fish   zk completion fish > ~/.config/fish/completions/zk.fish
The scripts also complete paths of nodes, from the servers in the command line or in ZK_SERVERS.";

/// Added to the generated bash script to complete node paths. Bash replaces only the text after a
/// colon or an open quote, such as `b` in `/a:b`. The function gets that text in `$2`, and passes
/// it as `--replacing`.
const BASH: &str = r#"
_zk_line() {
    local line=${COMP_LINE:0:COMP_POINT} node
    COMPREPLY=()
    if [[ $line == */* ]]; then
        while IFS= read -r node; do
            COMPREPLY+=("$node")
        done < <("${COMP_WORDS[0]}" complete --replacing="$2" -- "$line" 2>/dev/null)
    fi
    if [[ ${#COMPREPLY[@]} -eq 0 ]]; then
        _zk "$@"
    elif [[ ${COMPREPLY[0]} == */ ]]; then
        compopt -o nospace
    fi
}
complete -F _zk_line -o bashdefault -o default zk
"#;

/// Added to the generated zsh script to complete node paths. It takes the line from `LBUFFER`,
/// because zsh's `words` starts only at the subcommand. `LBUFFER` lacks the current word's opening
/// quote, so the function restores it from `QIPREFIX`.
const ZSH: &str = r#"
_zk_nodes() {
    local -a nodes
    local line=$LBUFFER
    [[ -z $QIPREFIX ]] || line=${line%"$PREFIX"}$QIPREFIX$PREFIX
    nodes=("${(@f)$("$service" complete --literal -- "$line" 2>/dev/null)}")
    if [[ -z $nodes[1] ]]; then
        return 1
    elif [[ $#nodes -eq 1 && $nodes[1] != */ ]]; then
        compadd -a nodes
    else
        compadd -S '' -a nodes
    fi
}
"#;

/// Added to the generated fish script. If the current word begins with `/`, possibly after a quote
/// (`\x22` or `\x27`), it passes the line up to the cursor to `zk complete`.
const FISH: &str = r#"
complete -c zk -f -n 'string match -qr -- "^[\x22\x27]?/" (commandline -ct)' -a '(command zk complete --literal -- (commandline -cp) 2>/dev/null)'
"#;

/// How long a completion may take.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Print a script that completes command lines
///
/// Completion adds a slash to nodes with children. It sends credentials from --auth, --auth-file or
/// ZK_AUTH only over TLS, because the finished command may enable TLS in a way that completion
/// cannot see, such as through an alias. During completion, --client-config overrides environment
/// variables.
#[derive(Args, Debug)]
#[command(after_help = INSTALL_HELP)]
pub(crate) struct Completion {
    shell: Shell,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

impl Completion {
    /// `syntax` is clap's definition of all `zk` commands.
    pub(crate) fn run(self, syntax: Command) -> Result<(), Failure> {
        let script = match self.shell {
            Shell::Bash => script(Bash, syntax) + BASH,
            Shell::Zsh => {
                // clap has no value hint for node paths. So `with_hints` marks them as host names,
                // a hint that no real argument uses, and zsh's `_hosts` completer is replaced here.
                let script = script(Zsh, with_hints(syntax)).replace(":_hosts", ":_zk_nodes");
                // The `#compdef` line must stay first.
                let (head, body) = script.split_once('\n').unwrap_or_default();
                format!("{head}\n{ZSH}{body}")
            }
            Shell::Fish => script(Fish, syntax) + FISH,
        };
        Ok(io::stdout().write_all(script.as_bytes())?)
    }
}

/// Generates the script in memory, because the generator panics when it cannot write.
fn script(shell: impl Generator, mut command: Command) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "zk", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Marks all arguments that are paths of nodes, so that the scripts complete them.
fn with_hints(command: Command) -> Command {
    let command = command.mut_args(|arg| {
        let is_node = arg.get_value_parser().type_id() == TypeId::of::<NodePath>();
        if is_node { arg.value_hint(ValueHint::Hostname) } else { arg }
    });
    command.mut_subcommands(with_hints)
}

/// Print the nodes that complete a command line
#[derive(Args, Debug)]
pub(crate) struct Complete {
    /// The line up to the cursor
    line: String,

    /// The suffix of the line that bash will replace. Print only its replacement, quoted for bash
    #[arg(long, value_name = "TEXT")]
    replacing: Option<String>,

    /// Print the paths unquoted, for a shell that quotes them itself
    #[arg(long, conflicts_with = "replacing")]
    literal: bool,
}

impl Complete {
    pub(crate) fn run(self, options: &Options, syntax: Command) -> Result<(), Failure> {
        let last = LastWord::of(&self.line);
        if last.has_expansion || !last.text.starts_with('/') {
            return Ok(());
        }
        let Some(line_options) = self.options_in_line(&last, syntax) else { return Ok(()) };
        // The options in the typed line override those of this `zk complete` process.
        let mut options = line_options.inherit_from(options)?;
        options.timeout = Some(options.timeout().min(TIMEOUT));
        // Never send credentials in plain text: an alias, a variable assignment or a word after the
        // cursor may enable TLS, and none of these is visible here.
        options.drop_auth_unless_tls()?;
        session::run(&options, |session| {
            let found = candidates(&session.client, session.request_timeout, &last.text)?;
            found.into_iter().filter_map(|path| self.insertion(path)).try_for_each(|text| session.output.line(text))
        })
    }

    /// Parses the options, such as servers and credentials, from the possibly incomplete line.
    /// Returns `None` if the line may have options that cannot be determined here. Completion could
    /// otherwise connect to the wrong servers, or with the wrong security settings.
    fn options_in_line(&self, last: &LastWord, syntax: Command) -> Option<Options> {
        let before = &self.line[..last.start];
        let mut words = words(before).unwrap_or_else(|_| before.split_whitespace().map(Into::into).collect());
        words.push(last.text.clone().into());

        // A shell variable may expand to options, and clap does not parse past an unknown word.
        let error = syntax.clone().try_get_matches_from(&words).err().map(|error| error.kind());
        let has_variable = words.iter().any(|word| word.as_encoded_bytes().starts_with(b"$"));
        if has_variable || matches!(error, Some(ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand)) {
            return None;
        }
        let matches = syntax.ignore_errors(true).try_get_matches_from(&words).ok()?;
        Options::from_arg_matches(&matches).ok()
    }

    /// Returns the text that the shell's script should insert for `path`, or `None` to omit the
    /// path.
    fn insertion(&self, path: String) -> Option<String> {
        if let Some(replaced) = &self.replacing {
            // To complete `/a:b` to `/a:bc`, bash keeps `/a:` and replaces `b`, so return `bc`.
            let kept = LastWord::of(self.line.strip_suffix(replaced)?);
            return kept.rest_for_bash(&path);
        }
        // A script that passes neither option may not escape the path, so it gets none.
        self.literal.then_some(path)
    }
}

/// Returns the paths of nodes that begin with `prefix`. If there is only one, and it has children,
/// a slash follows it.
pub(super) fn candidates(client: &Client, request_timeout: Duration, prefix: &str) -> Result<Vec<String>, Error> {
    let Some((parent, name)) = prefix.rsplit_once('/') else { return Ok(Vec::new()) };
    let (children, _) =
        client.get_children(if parent.is_empty() { "/" } else { parent }).timeout(request_timeout).wait()?;
    // Names with control characters are left out, because they cannot be typed.
    let is_candidate = |child: &String| child.starts_with(name) && escape::line(child) == child.as_str();
    let paths = children.to_sorted().into_iter().filter(is_candidate).map(|child| format!("{parent}/{child}"));
    let mut paths: Vec<String> = paths.collect();
    if let [path] = &mut paths[..] {
        let stat = client.exists(path).timeout(request_timeout).wait()?;
        if stat.is_some_and(|stat| stat.num_children > 0) {
            path.push('/');
        }
    }
    Ok(paths)
}
