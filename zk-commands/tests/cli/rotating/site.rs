//! One service's tree, files and client settings.

use tokio::runtime::Runtime;
use zk_settings::Settings;
use zk_testing::ensemble::{Server, shared};
use zk_tokio::{Error, ErrorCode, Tokio};

use super::page::{Step, block_below};
use crate::{prelude::*, server_files::empty_folder};

/// The folder of the clients' files on the page.
const EXAMPLE_FOLDER: &str = "/etc/app";
pub(super) const OLD_PASSWORD: &str = "digest:app:old-password";
pub(super) const NEW_PASSWORD: &str = "digest:app:new-password";

/// What a procedure must never cause.
#[derive(Debug)]
#[expect(dead_code, reason = "a failed test prints the details")]
pub(super) enum Violation {
    /// A client's call, or one of the page's commands, has failed.
    Refused(String),
    /// A client that must have no access can read this node.
    Readable(String),
    /// The page's function `expect_exit` has seen another exit code.
    CheckFailed(String),
    /// A recipe makes no progress.
    Stalled(String),
}

pub(super) struct Site {
    pub(super) runtime: Runtime,
    /// The plain address of the server.
    address: String,
    tree: String,
    folder: PathBuf,
    /// The settings of the clients that start from now on.
    settings: Settings,
    /// The operator's environment.
    variables: BTreeMap<&'static str, String>,
}

impl Site {
    /// Creates the open tree `/app` on a server that the test may restart.
    pub(super) fn on(server: &Server) -> Self {
        Self::new(server.connect_string(), "/app".into(), &server.port().to_string())
    }

    /// Creates an open tree on the server that the tests share.
    pub(super) fn on_shared_server(name: &str) -> Self {
        Self::new(shared().connect_string(), format!("{}/app", shared().chroot(name).unwrap()), name)
    }

    /// Creates the open tree `/app` on an in-memory server.
    pub(super) fn in_memory(server: &TestServer) -> Self {
        Self::new(server.connect_string(), "/app".into(), &server.port().to_string())
    }

    fn new(address: String, tree: String, name: &str) -> Self {
        Zk::on(&address).ok(&format!("create -p {tree}/config"));
        Self::without_tree(address, tree, name)
    }

    /// Creates only the files and settings. `name` names the folder.
    pub(super) fn without_tree(address: String, tree: String, name: &str) -> Self {
        let site = Self {
            runtime: tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap(),
            // Sessions must outlast a restart of the only server, also on a busy machine.
            settings: Settings::from_toml(format!("servers = '{address}{tree}'\nsession_timeout = '60s'").as_bytes())
                .unwrap(),
            variables: [("ZK_SERVERS", address.clone()), ("TREE", tree.clone())].into(),
            folder: empty_folder(&format!("rotating-{name}")),
            address,
            tree,
        };
        site.write("app.auth", "digest:app:password");
        site.write("old.auth", OLD_PASSWORD);
        site.write("new.auth", NEW_PASSWORD);
        site
    }

    /// Writes a file of the clients or the operator, who share one folder.
    pub(super) fn write(&self, name: &str, line: &str) {
        fs::write(self.folder.join(name), format!("{line}\n")).unwrap();
    }

    /// Writes `FILE.pem` and `FILE.key`.
    pub(super) fn issue(&self, file: &str, common_name: &str, authority: &Authority) {
        let identity = authority.issue([common_name]);
        self.write(&format!("{file}.pem"), &identity.certificates);
        self.write(&format!("{file}.key"), &identity.key);
    }

    /// Returns the server path of the clients' chroot.
    pub(super) fn chroot(&self) -> &str {
        &self.tree
    }

    pub(super) fn set_variable(&mut self, name: &'static str, value: &str) {
        self.variables.insert(name, value.into());
    }

    /// Keeps the step's settings or runs its commands. Returns what these have printed.
    pub(super) fn apply(&mut self, step: &Step) -> Result<String, Violation> {
        println!("{}", step.first_line());
        if let Some(settings) = step.block("toml") {
            self.configure(settings);
            return Ok(String::new());
        }
        self.run(step.block("sh").expect("the step has settings or commands"))
    }

    pub(super) fn configure(&mut self, toml: &str) {
        self.settings = self.parse(toml).or(self.settings.clone());
    }

    /// Gives the clients these credentials and a default ACL, and protects the tree for them.
    /// `options` are the same credentials for `zk`.
    pub(super) fn protect(&mut self, credentials: &str, options: &str) {
        self.configure(&format!("default_acl = 'auth::cdrwa'\n{credentials}"));
        self.run(&format!("zk {options} acl set -R \"$TREE\" auth::cdrwa")).unwrap();
    }

    pub(super) fn run(&self, commands: &str) -> Result<String, Violation> {
        let mut shell = Zk::on(&self.address).external_command("sh");
        let functions = ["Nodes outside the tree", "Check each change"].map(|heading| block_below(heading, "sh"));
        let script = functions.concat() + &commands.replace(EXAMPLE_FOLDER, ".");
        shell.args(["-uc", &script]).current_dir(&self.folder).envs(&self.variables);
        let outcome = Outcome::of(shell.output().unwrap());
        print!("{}", outcome.stderr);
        match outcome.code {
            Some(0) => Ok(outcome.stdout_text().into()),
            _ if outcome.stderr.contains("FAILED: ") => Err(Violation::CheckFailed(outcome.stderr)),
            _ => Err(Violation::Refused(format!("{commands}: {outcome}"))),
        }
    }

    fn parse(&self, toml: &str) -> Settings {
        Settings::from_toml(toml.replace(EXAMPLE_FOLDER, self.folder.to_str().unwrap()).as_bytes()).unwrap()
    }

    /// Starts a client with the current settings.
    pub(super) fn client(&self) -> Result<Client, Violation> {
        self.connect(&self.settings)
    }

    /// Starts a client that has only these settings. By default, it uses the plain port.
    pub(super) fn outsider(&self, toml: &str) -> Result<Client, Violation> {
        self.connect(&self.parse(toml).or(self.parse(&format!("servers = '{}{}'", self.address, self.tree))))
    }

    fn connect(&self, settings: &Settings) -> Result<Client, Violation> {
        let builder = settings.builder().map_err(|error| Violation::Refused(error.to_string()))?;
        let connecting = async { builder.with_runtime(Tokio).connect().await };
        self.runtime.block_on(connecting).map_err(|error| Violation::Refused(error.to_string()))
    }

    /// Checks that an [`outsider`](Self::outsider) can read no node of the tree. `member` lists the
    /// nodes, and first creates one, because those of recipes may be gone before they are read.
    pub(super) fn check_closed_to(&self, outsider: &str, member: &Client) -> Result<(), Violation> {
        let outsider = self.outsider(outsider)?;
        let refused = |error: Error| Violation::Refused(error.to_string());
        self.runtime.block_on(async {
            member.create("/config/latest", b"").await.map_err(refused)?;
            let mut paths = vec![String::from("/")];
            while let Some(path) = paths.pop() {
                match outsider.get_data(&path).await {
                    Ok(_) => return Err(Violation::Readable(path)),
                    Err(error) if matches!(error.code(), Some(ErrorCode::NoAuth | ErrorCode::NoNode)) => {}
                    Err(error) => panic!("{path}: {error}"),
                }
                match member.get_children(&path).await {
                    Ok((names, _)) => {
                        paths.extend(names.iter().map(|name| format!("{}/{name}", path.trim_end_matches('/'))))
                    }
                    Err(error) if error.code() == Some(ErrorCode::NoNode) => {}
                    Err(error) => return Err(refused(error)),
                }
            }
            member.delete("/config/latest").await.map_err(refused)
        })
    }
}
