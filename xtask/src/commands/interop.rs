//! Tests Pentad against the published crates of the systems that its interfaces come from, in `interop/`.

use std::collections::BTreeMap;
use std::env::{self, consts::ARCH, consts::OS};

use cargo_metadata::MetadataCommand;
use clap::Args;

use crate::error::{Error, Result};
use crate::run::Tests;
use crate::workspace::{Workspace, cargo};

const MANIFEST: &str = "interop/Cargo.toml";

/// The systems, by the names of their directories in `interop`.
const SYSTEMS: [&str; 6] = ["clients", "d-engine", "exoware", "exoware-2026.4", "simd-r-drive", "zlayer"];

/// The systems to test.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only these; all by default
    #[arg(value_name = "NAME", value_parser = SYSTEMS)]
    names: Vec<String>,
}

/// Checks the format, then builds and runs the tests.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    // The tests call the command.
    workspace.cargo(&["build", "--workspace", "--bin", "pentad"]).run()?;
    let command = workspace.target().join("debug/pentad");
    let command = command.to_str().ok_or(Error::MetadataLacks("target directory that is UTF-8"))?;
    let protoc = protoc(workspace)?;
    let mut tests = Tests::default();
    for (manifest, packages) in runs(&arguments.names) {
        workspace.cargo(&["fmt", "--all", "--manifest-path", manifest, "--", "--check"]).run()?;
        // Without `--locked`: these lock files also list the crates of the main workspace, and follow them.
        let mut line = vec!["test", "--manifest-path", manifest, "--target-dir", "interop/target"];
        line.extend(packages.iter().flat_map(|package| ["--package", package]));
        tests
            .add(workspace.cargo(&line).variable("PENTAD", command).variable("PROTOC", &protoc).run_tests()?);
    }
    Ok(tests.note())
}

/// The packages to test in each workspace. One run builds their shared dependencies once.
fn runs(names: &[String]) -> BTreeMap<&'static str, Vec<String>> {
    let mut runs = BTreeMap::<_, Vec<_>>::new();
    for system in chosen(names) {
        let manifest =
            if system == "exoware-2026.4" { "interop/exoware-2026.4/Cargo.toml" } else { MANIFEST };
        let packages = runs.entry(manifest).or_default();
        packages.push(package(system));
        if system == "exoware" {
            packages.push(package("exoware-import"));
        }
    }
    runs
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
