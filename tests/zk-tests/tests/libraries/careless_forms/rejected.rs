//! Careless and outdated forms that must not compile. The test passes them to `rustc`, and checks
//! the errors of each.

use std::{
    cmp::Reverse,
    env, fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Each row has a form, the code of its errors, and a name that those errors mention.
#[rustfmt::skip]
const FORMS: &[(&str, &str, &str)] = &[
    // The candidate is dropped at once, even if the term is not used.
    (r#"let term = latch.campaign().gained().await?; println!("{:?}", *term);"#, "E0716", "temporary"),
    ("let _term = latch.campaign().gained().await?;", "E0716", "temporary"),
    ("let _term = latch.campaign().gained().wait()?;", "E0716", "temporary"),

    // A view that has not loaded is taken for an empty one.
    (r#"if TreeCache::new(client, "/t")?.get("/t/a").is_none() {}"#, "E0599", "`is_none`"),
    (r#"let _ = SharedValue::new(client, "/v", Count)?.current().value();"#, "E0599", "`value`"),
    (r#"let _ = discovery.directory("a")?.provider(Strategy::RoundRobin).pick().ok_or("none")?;"#, "E0599", "`ok_or`"),

    // An unreadable entry is taken for a missing or an empty one.
    (r#"if cache.snapshot()?.get("a").is_none() {}"#, "E0599", "`is_none`"),
    (r#"if let Some(_) = map.current()?.get("a") {}"#, "E0308", "found `Option<_>`"),
    ("for (_, node) in cache.snapshot()?.iter() { let _ = &node.data; }", "E0609", "`data`"),
    ("for member in group.members()?.snapshot().iter() { let _ = &member.id; }", "E0609", "`id`"),
    ("for member in group.members()?.synced().await?.iter() { let _ = &member.payload; }", "E0616", "`payload`"),

    // A one-shot watch is used twice, or a gap between events is ignored.
    (r#"let (_, _, w) = client.get_data("/a").watch().await?; loop { w.changed().await?; }"#, "E0382", "`w`"),
    (r#"let (_, _, mut w) = client.get_data("/a").watch().await?; while let Some(_) = w.next().await {}"#, "E0599", "`next`"),
    ("match tree.changed().await?.kind { WatchedEventKind::NodeCreated => {} _ => {} }", "E0609", "`kind`"),

    // A write has no condition if the node was missing.
    (r#"let stat = client.exists("/a").await?; client.set_data("/a", "").version(stat.map(|s| s.version)).await?;"#, "E0308", "expected `i32`"),
    (r#"client.set_data("/a", "").version(None).await?;"#, "E0308", "expected `i32`"),

    // The result of a time limit is handled wrongly.
    ("let _guard = lock.acquire().wait_or_none(LIMIT)?;", "E0277", "`Option`"),
    ("let _guard = client.timeout(LIMIT, lock.acquire()).await??;", "E0277", "LockGuard`"),
    ("let _guard = lock.acquire().wait_timeout(LIMIT)??;", "E0277", "LockGuard`"),

    // A loop has no clock, or runs no background tasks.
    (r#"let (_, driver) = builder("a")?.build([0; 32]); embedding::drive(driver, io).await;"#, "E0277", "Machine`"),
    ("struct Wrapper; impl embedding::Machine for Wrapper {}", "E0046", "`poll_work`"),

    // Programs for 0.1 must not compile with another meaning.
    ("kept.leave();", "E0599", "`leave`"),
    ("value.set(&1).await?.into_result()?;", "E0599", "`into_result`"),
    (r#"let _ = client.get_data("/a").watch().resend().await?;"#, "E0599", "`resend`"),
    (r#"if let Err(Error::Server(ErrorCode::NoNode)) = client.get_data("/a").await {}"#, "E0599", "`Server`"),
    ("for result in client.multi().await? { if let OpResult::Created { stat, .. } = result {} }", "E0026", "`stat`"),
];

/// The first line of each program.
const PRELUDE: &str = "use zk_blocking::{*, recipes::{*, discovery::*}, request::OpResult}; \
    const LIMIT: std::time::Duration = std::time::Duration::ZERO;";

/// The variables that a form can use.
const PARAMETERS: &str = "client: &Client, lock: &Lock, latch: &LeaderLatch, cache: &ChildrenCache, group: &Group, \
    value: &SharedValue<Count>, map: &SharedMap<Count>, discovery: &Discovery, kept: Kept, mut tree: Watcher, \
    io: impl embedding::Io";

struct Compiler {
    /// The folders that may have a dependency of `library`.
    folders: Vec<PathBuf>,
    library: PathBuf,
}

/// Lists a folder. A missing one counts as empty.
fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
}

impl Compiler {
    /// Finds the newest build of `zk-blocking` with which an empty form compiles. There may
    /// also be builds of older sources, with fewer features, or by another compiler.
    fn find() -> Self {
        // Cargo writes each build to `build/PACKAGE/HASH/out`, also that of this test.
        let test = env::current_exe().unwrap();
        let root = test.ancestors().nth(4).unwrap();
        let builds = entries(root).into_iter().flat_map(|package| entries(&package));
        let folders: Vec<_> = builds.map(|build| build.join("out")).collect();
        let mut libraries: Vec<_> = folders.iter().flat_map(|folder| entries(folder)).collect();
        libraries.retain(|path| {
            let name = path.file_name().unwrap().to_string_lossy();
            name.starts_with("libzk_blocking-") && name.ends_with(".rlib")
        });
        libraries.sort_by_cached_key(|path| Reverse(path.metadata().unwrap().modified().unwrap()));
        let mut failures = Vec::new();
        for library in libraries {
            let compiler = Self { folders: folders.clone(), library };
            match compiler.check([""]) {
                Ok(()) => return compiler,
                Err(errors) => failures.push(errors),
            }
        }
        panic!("no build of zk-blocking in {} fits:\n{}", root.display(), failures.join("\n"));
    }

    /// Compiles a program that has one form on each line after [`PRELUDE`]. Fails with a line for
    /// each error.
    fn check<'a>(&self, forms: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
        let mut program = PRELUDE.to_owned();
        for (index, form) in forms.into_iter().enumerate() {
            program += &format!("\nasync fn form_{index}({PARAMETERS}) -> Result<(), Error> {{ {form} Ok(()) }}");
        }
        let mut rustc = Command::new(Path::new(env!("CARGO")).with_file_name("rustc"))
            .args(["-", "--edition=2024", "--crate-type=lib", "--crate-name=careless_forms", "--emit=metadata"])
            .args(["--error-format=short", "--allow=warnings", "--out-dir", env!("CARGO_TARGET_TMPDIR")])
            .args(self.folders.iter().map(|folder| format!("-Ldependency={}", folder.display())))
            .arg(format!("--extern=zk_blocking={}", self.library.display()))
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("rustc is beside cargo");
        rustc.stdin.take().unwrap().write_all(program.as_bytes()).unwrap();
        let output = rustc.wait_with_output().unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }
}

#[test]
fn each_form_is_rejected_for_its_own_reason() {
    let output = Compiler::find().check(FORMS.iter().map(|(form, ..)| *form)).unwrap_err();

    let mut mismatches = Vec::new();
    for (line, (form, code, name)) in (2..).zip(FORMS) {
        let errors: Vec<_> = output.lines().filter(|error| error.starts_with(&format!("<anon>:{line}:"))).collect();
        if errors.is_empty() || !errors.iter().all(|error| error.contains(code) && error.contains(name)) {
            mismatches.push(format!("{form}\nmust fail with {code} about {name}, but has the errors {errors:#?}"));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n\n"));
}
