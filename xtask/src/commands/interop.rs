//! Tests Pentad against the published crates of the systems that its interfaces come from, in `interop/`.

use std::env::{self, consts::ARCH, consts::OS};

use cargo_metadata::MetadataCommand;
use clap::Args;

use crate::error::{Error, Result};
use crate::run::{Task, Tests};
use crate::workspace::{Workspace, cargo};

const MANIFEST: &str = "interop/Cargo.toml";

/// The systems, by the names of their directories in `interop`.
const SYSTEMS: [&str; 6] = ["clients", "d-engine", "exoware", "exoware-2026.4", "simd-r-drive", "zlayer"];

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
    /// Also import from exoware's own engine; this needs libclang, and compiles RocksDB unless ROCKSDB_LIB_DIR is set
    #[arg(long)]
    rocksdb: bool,
}

/// Tests each system in a build of its own, so that no adapter depends on features that another one turns on.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    install_needs(&arguments.names)?;
    let (command, protoc) = (command(workspace)?, protoc(workspace)?);
    let mut tests = Tests::default();
    for system in chosen(&arguments.names) {
        let (manifest, name) = (format!("interop/{system}/Cargo.toml"), package(system));
        let selection = ["--manifest-path", &manifest, "--package", &name];
        // Without `--locked`: these lock files also list the crates of the main workspace, and follow them.
        let mut line = [&["test", "--target-dir", "interop/target"], &selection[..]].concat();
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

/// The command for the tests: `PENTAD`, or else a new build.
fn command(workspace: &Workspace) -> Result<String> {
    if let Ok(path) = env::var("PENTAD") {
        return Ok(workspace.root().join(path).to_string_lossy().into_owned());
    }
    workspace.cargo(&["build", "--bin", "pentad"]).run()?;
    Ok(workspace.target().join("debug/pentad").to_string_lossy().into_owned())
}

/// Installs missing packages with apt-get, or names them if that fails.
fn install_needs(names: &[String]) -> Result<()> {
    let needs = NEEDS.iter().filter(|(system, ..)| chosen(names).any(|chosen| chosen == *system));
    let missing = needs.filter(|(.., trial)| Task::program(trial[0], &trial[1..]).answer().is_err());
    let missing: Vec<&str> = missing.map(|(_, package, _)| *package).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let install = Task::program("apt-get", &[&["install", "--yes", "-qq"], &missing[..]].concat());
    let advice = format!("run `sudo {}`, or install the same for your system", install.shown());
    Task::program("apt-get", &["update", "-qq"])
        .run()
        .and_then(|()| install.run())
        .map_err(|error| Error::Missing { what: missing.join(", "), mend: format!("{advice} ({error})") })
}

fn package(directory: &str) -> String {
    format!("pentad-interop-{}", directory.replace('.', "-"))
}

/// The `protoc` for the build of d-engine: `PROTOC`, else the one among zlayer's dependencies, else the one on
/// the `PATH`.
fn protoc(workspace: &Workspace) -> Result<String> {
    if let Ok(path) = env::var("PROTOC") {
        return Ok(path);
    }
    let name = format!("protoc-bin-vendored-{OS}-{}", ARCH.replace("aarch64", "aarch_64"));
    let mut command = MetadataCommand::new();
    let graph = command.cargo_path(cargo()).manifest_path(workspace.root().join(MANIFEST)).exec()?;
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
