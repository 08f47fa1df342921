//! Lists the interfaces of the tree, and compares them with the records of the releases.
//!
//! Invariant: the check compiles no release and needs no git history. It uses the build of the tests.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::command;
use super::listing::Listing;
use crate::commands::build::{self, Scope};
use crate::commands::packages;
use crate::error::Result;
use crate::files::{self, read, text, write};
use crate::finding::{Finding, report_findings};
use crate::run::Task;
use crate::workspace::Workspace;

/// The interfaces of the last release, which contain those of the earlier ones.
const RECORDS: &str = "compat/released";
/// The libraries that users do not add, and the generated messages, which `buf` checks. They have no record. An item
/// that another crate re-exports is in the record of that crate.
const UNRECORDED: [&str; 7] = [
    "pentad",
    "pentad_core",
    "pentad_keyspace",
    "pentad_protocol",
    "pentad_ycsb",
    "pentad_any::client::wire",
    "pentad_client::wire",
];
/// The version is fixed, so that new rules do not fail an unchanged tree.
const BUF: &str = "buf=1.66.0";

/// Listings by the files that record them.
type Listings = BTreeMap<String, String>;

/// Fails if a promise is broken, or if the documentation has warnings.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    compare(workspace, &listings(workspace)?)
}

/// Checks the current commit, and records it as the last release.
pub(crate) fn record(workspace: &Workspace) -> Result<String> {
    let git = |arguments: &[&str]| Task::program("git", arguments).directory(workspace.root());
    git(&["diff", "--stat", "--exit-code", "HEAD"]).run()?;
    let current = listings(workspace)?;
    compare(workspace, &current)?;
    for (file, listing) in current {
        write(&workspace.root().join(file), &Listing::parse(&listing).to_string())?;
    }
    buf(workspace, &["build", "--exclude-source-info", "--output"])?;
    write(&workspace.root().join(RECORDS).join("commit"), &git(&["rev-parse", "HEAD"]).answer()?)?;
    Ok(format!("recorded in {RECORDS}"))
}

/// The commit of the last release.
pub(crate) fn last_release(workspace: &Workspace) -> Result<String> {
    Ok(read(&workspace.root().join(RECORDS).join("commit"))?.trim().to_owned())
}

fn compare(workspace: &Workspace, current: &Listings) -> Result<String> {
    let (mut found, mut released) = (Vec::new(), String::new());
    for path in files::with_extension(&workspace.root().join(RECORDS), "txt")? {
        let (file, recorded) = (workspace.relative(&path)?, read(&path)?);
        let listing = Listing::parse(current.get(&file).map_or("", String::as_str));
        found.extend(Listing::parse(&recorded).breaks(&file, &listing));
        released += &recorded;
    }
    let allowed = Listing::parse(&released).exhaustive_types();
    for (file, listing) in current {
        for (shape, path) in Listing::parse(listing).exhaustive_types() {
            if !allowed.contains_key(&shape) {
                let problem = format!("`{path}` is exhaustive, and no release has it in this form");
                found.push(Finding::new("compat", file, 1, problem, "make a new type #[non_exhaustive]"));
            }
        }
    }
    report_findings("compat", found)?;
    buf(workspace, &["breaking", "--against"])?;
    Ok(format!("{} released items", released.lines().count()))
}

fn listings(workspace: &Workspace) -> Result<Listings> {
    let (rustdoc, json) = (workspace.root().join("compat/rustdoc-json"), workspace.target().join("compat"));
    files::remove(&json)?;
    let task = Scope::All.cargo(workspace, &["test", "--doc"]);
    task.variable("RUSTDOC", text(&rustdoc)?).variable("PENTAD_JSON", text(&json)?).run()?;
    let mut listings = Listings::new();
    let mut add = |name: &str, lines: &str| {
        listings.entry(format!("{RECORDS}/{name}.txt")).or_default().push_str(lines);
    };
    let mut documents = Vec::new();
    for package in packages::published(workspace.members()) {
        for feature in package.features.keys() {
            // A feature must keep enabling the same features of its crate, directly or not.
            let (mut enabled, mut pending) = (BTreeSet::new(), vec![feature]);
            while let Some(name) = pending.pop() {
                if let Some(more) = package.features.get(name).filter(|_| enabled.insert(name)) {
                    add("features", &format!("{}/{feature} | {name}\n", package.name));
                    pending.extend(more);
                }
            }
        }
        for library in package.targets.iter().filter(|target| target.is_lib()) {
            documents.push(format!("{}/{}.json", text(&json)?, library.name));
        }
    }
    let mut run = vec!["run", "--locked", "--package=xtask", "--features=list-api", "--bin=list-api"];
    run.extend(documents.iter().map(String::as_str));
    for line in workspace.cargo(&run).with_clippy().answer()?.split_inclusive('\n') {
        if !UNRECORDED.iter().any(|module| is_item_of(line, module)) {
            add(line.split([':', ' ']).next().unwrap_or(line), line);
        }
    }
    add("command", &command::list(&build::command(workspace, "PENTAD_COMMAND")?, &[])?);
    let python = Task::program("python3", &["compat/list_python.py", "bindings/python/python/pentad"]);
    add("python", &python.directory(workspace.root()).answer()?);
    Ok(listings)
}

/// Whether `line` of a listing describes `module`, or an item in it.
fn is_item_of(line: &str, module: &str) -> bool {
    line.strip_prefix(module).is_some_and(|rest| rest.starts_with([':', ' ']))
}

/// Runs `buf` on the protocols, with their record as the last argument. Installs it if needed.
fn buf(workspace: &Workspace, arguments: &[&str]) -> Result<()> {
    let prefix = workspace.target().join("buf");
    let works = |program: &Path| Task::program(program, &["--version"]).answer().is_ok();
    let program = if works(Path::new("buf")) { "buf".into() } else { prefix.join("bin/buf") };
    if !works(&program) {
        files::remove(&prefix)?;
        let create = ["create", "--quiet", "--yes", "--override-channels", "--channel=conda-forge", BUF];
        Task::program("micromamba", &[&create[..], &["--prefix", text(&prefix)?]].concat()).run()?;
    }
    // One module for all crates. Its rules let a message move to another file.
    let roots = packages::published(workspace.members()).map(|it| it.manifest_path.with_file_name("proto"));
    let roots = roots.filter(|root| root.exists()).map(|root| workspace.relative(root.as_ref()));
    let config = format!(
        r#"--config={{"version":"v1beta1","build":{{"roots":{:?}}},"breaking":{{"use":["PACKAGE"]}}}}"#,
        roots.collect::<Result<Vec<_>>>()?
    );
    let record = workspace.root().join(RECORDS).join("protocols.json");
    Task::program(program, &[arguments, &[text(&record)?, &config]].concat())
        .directory(workspace.root())
        .run()
}
