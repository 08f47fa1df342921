//! Tests Pentad against the published crates of the systems that its interfaces come from, in `interop/`.

use std::env::{self, consts::ARCH, consts::OS};

use clap::Args;

use crate::commands::build;
use crate::error::{Error, Result};
use crate::run::{Task, Tests};
use crate::workspace::Workspace;
use crate::workspaces::{EVERYTHING, Other};

const MANIFEST: &str = "interop/Cargo.toml";

/// The systems, by the names of their directories in `interop`.
const SYSTEMS: [&str; 6] = ["clients", "d-engine", "exoware", "exoware-2026.4", "simd-r-drive", "zlayer"];

/// The crates whose tests `check` runs. Those of exoware and zlayer need 500 further crates, and building
/// these takes about as long as all of `ci`.
const TESTED: [&str; 4] = ["clients", "d-engine", "exoware-import", "simd-r-drive"];

/// Debian packages that a system needs, each with a command that succeeds if the package is there.
const NEEDS: &[(&str, &str, &[&str])] = &[
    ("clients", "redis-server", &["redis-server", "--version"]),
    ("clients", "python3-redis", &["sh", "-c", "\"${PYTHON:-/usr/bin/python3}\" -c 'import redis'"]),
    ("clients", "etcd-server", &["etcd", "--version"]),
    ("clients", "etcd-client", &["etcdctl", "version"]),
    ("exoware-2026.4", "pkg-config", &["pkg-config", "--version"]),
    ("exoware-2026.4", "libssl-dev", &["pkg-config", "--exists", "openssl"]),
];

/// The systems to test.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only these; all by default
    #[arg(value_name = "NAME", value_parser = SYSTEMS)]
    names: Vec<String>,
    /// Also compare with and import from exoware's own engine; this needs libclang, and compiles RocksDB unless ROCKSDB_LIB_DIR is set
    #[arg(long)]
    rocksdb: bool,
}

/// The workspaces with crates that no check tests.
const ADAPTERS: [&str; 3] = ["interop", "interop/exoware-2026.4", "bench/d-engine"];

/// Lints and tests the crates that are quick to build.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let (command, protoc) = (build::command(workspace, "PENTAD")?, protoc(workspace)?);
    let interop = Other::at(workspace, "interop")?.variable("PROTOC", &protoc).variable("PENTAD", &command);
    let packages = TESTED.map(|name| format!("--package={}", package(name)));
    Ok(interop.lint_and_test(&packages.each_ref().map(String::as_str))?.note())
}

/// Lints the crates that take too long to build for their tests. That still checks 600 crates.
pub(crate) fn lint_adapters(workspace: &Workspace) -> Result<String> {
    let protoc = protoc(workspace)?;
    for directory in ADAPTERS {
        Other::at(workspace, directory)?.variable("PROTOC", &protoc).lint(EVERYTHING)?;
    }
    Ok(format!("{} workspaces", ADAPTERS.len()))
}

/// Tests each system in a build of its own, so that no adapter depends on features that another one turns on.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    install_needs(&arguments.names)?;
    let (command, protoc) = (build::command(workspace, "PENTAD")?, protoc(workspace)?);
    let mut tests = Tests::default();
    for system in chosen(&arguments.names) {
        let (manifest, name) = (format!("interop/{system}/Cargo.toml"), package(system));
        let selection = ["--manifest-path", &manifest, "--package", &name];
        let mut line = [&["test", "--locked", "--target-dir", "interop/target"], &selection[..]].concat();
        if system == "exoware" {
            line.extend(["--package", "pentad-interop-exoware-import"]);
        }
        if arguments.rocksdb && system.starts_with("exoware") {
            line.extend(["--features", "simulator"]);
        }
        tests.add(
            workspace.cargo(&line).variable("PENTAD", &command).variable("PROTOC", &protoc).run_tests()?,
        );
    }
    Ok(tests.note())
}

/// Installs missing packages with apt-get, or names them if that fails.
pub(super) fn install_needs(names: &[String]) -> Result<()> {
    let needs = NEEDS.iter().filter(|(system, ..)| chosen(names).any(|chosen| chosen == *system));
    let missing = needs.filter(|(.., trial)| Task::program(trial[0], &trial[1..]).answer().is_err());
    let missing: Vec<&str> = missing.map(|(_, package, _)| *package).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let install = Task::program("apt-get", &[&["install", "--yes", "-qq"], &missing[..]].concat());
    let advice = format!("run `sudo {}`, or install the same for your system", install.shown());
    Task::program("apt-get", &["update", "-qq"]).run().and_then(|()| install.run()).map_err(|error| {
        Error::Missing { requirement: missing.join(", "), remedy: format!("{advice} ({error})") }
    })
}

fn package(directory: &str) -> String {
    format!("pentad-interop-{}", directory.replace('.', "-"))
}

/// The `protoc` for the build of d-engine: `PROTOC`, else the one among zlayer's dependencies, else the one on
/// the `PATH`.
pub(super) fn protoc(workspace: &Workspace) -> Result<String> {
    if let Ok(path) = env::var("PROTOC") {
        return Ok(path);
    }
    let name = format!("protoc-bin-vendored-{OS}-{}", ARCH.replace("aarch64", "aarch_64"));
    let graph = workspace.graph(MANIFEST)?;
    let vendored = graph.packages.iter().find(|package| package.name.as_str() == name);
    Ok(vendored.map_or("protoc".into(), |package| package.manifest_path.with_file_name("bin/protoc").into()))
}

fn chosen(names: &[String]) -> impl Iterator<Item = &'static str> {
    SYSTEMS.into_iter().filter(|system| names.is_empty() || names.iter().any(|name| name == system))
}

#[cfg(test)]
mod tests {
    use super::{SYSTEMS, chosen, package};
    use crate::workspace::Workspace;

    #[test]
    fn every_system_has_a_guide_and_a_package() {
        let home = Workspace::locate().unwrap().root().join("interop");
        for system in chosen(&[]) {
            let read = |file| std::fs::read_to_string(home.join(system).join(file)).unwrap();
            assert!(read("Cargo.toml").contains(&format!("name = \"{}\"", package(system))));
            assert!(read("README.md").starts_with("# "), "{system}");
        }
        assert_eq!(chosen(&[]).count(), SYSTEMS.len());
        assert_eq!(chosen(&["other".to_owned()]).count(), 0);
    }
}
