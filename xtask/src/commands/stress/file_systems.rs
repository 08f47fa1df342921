//! Runs the tests of full disks, of kills and of several processes on other file systems, from loop devices.
//!
//! Invariant: every mount belongs to a private namespace, so it ends with its test, even after a kill.

use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::commands::build::Scope;
use crate::commands::stress::crash;
use crate::error::{Error, Result};
use crate::programs::{Kind, Program};
use crate::run::{Task, Tests};
use crate::workspace::Workspace;

/// Each file system, and the Debian package that formats it. overlayfs and fscrypt lie on ext4.
const FILE_SYSTEMS: [(&str, &str); 5] = [
    ("xfs", "xfsprogs"),
    ("btrfs", "btrfs-progs"),
    ("overlayfs", "e2fsprogs"),
    ("ext4", "e2fsprogs"),
    ("fscrypt", "fscrypt"),
];
const MOUNT_SCRIPT: &str = "crates/cli/tests/crash/mount.sh";

/// Some tests of one program.
struct Part {
    package: &'static str,
    program: &'static str,
    filters: &'static [&'static str],
}

/// Each of these tests mounts a small disk itself.
const FULL_DISKS: Part = Part {
    package: "crates/cli",
    program: "crash",
    filters: &["disk::", "full_node::", "full_server::", "file_systems::"],
};
/// These tests get a large disk as their temporary directory.
const KILLS_AND_PROCESSES: [Part; 3] = [
    Part { package: "crates/cli", program: "crash", filters: &["kill::"] },
    Part { package: "crates/engine", program: "integration", filters: &["processes::"] },
    Part { package: "crates/engine", program: "fork", filters: &[] },
];

/// The file systems of a run.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only these file systems
    #[arg(value_name = "FILE_SYSTEM", value_parser = PossibleValuesParser::new(FILE_SYSTEMS.map(|(name, _)| name)))]
    names: Vec<String>,
}

/// All file systems.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(workspace, &Arguments { names: Vec::new() })
}

/// Tries to mount each file system before it builds anything.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let mount_point =
        tempfile::tempdir().map_err(|source| Error::File { path: std::env::temp_dir(), source })?;
    let directory = mount_point.path().to_string_lossy();
    let script = workspace.root().join(MOUNT_SCRIPT);
    let on_disk = |name: &str, command: &[&str]| {
        let mount = ["--mount", "sh", &script.to_string_lossy(), name, "large", &directory];
        Task::program("unshare", &[&mount, command].concat()).variable("TMPDIR", &directory)
    };
    let mut chosen = FILE_SYSTEMS.to_vec();
    chosen.retain(|(name, _)| {
        arguments.names.is_empty() || arguments.names.iter().any(|wanted| wanted == name)
    });
    for (name, package) in &chosen {
        on_disk(name, &["true"]).answer().map_err(|error| Error::Missing {
            requirement: format!("a way to mount {name}"),
            remedy: format!(
                "it needs root, loop devices, {name} in the kernel, and the package {package}\n{error}"
            ),
        })?;
    }
    let programs =
        Scope::All.targets(workspace, &[&["--test=crash", "--test=integration", "--test=fork"]])?;
    let mut tests = Tests::default();
    for (name, _) in chosen {
        let full_disks = FULL_DISKS.find(&programs)?.test(&FULL_DISKS.arguments());
        tests.add(full_disks.variable("PENTAD_CRASH_FILE_SYSTEM", name).run_tests()?);
        for part in &KILLS_AND_PROCESSES {
            let program = part.find(&programs)?;
            let path = program.path.to_string_lossy();
            let command = [vec![&*path], part.arguments()].concat();
            tests.add(on_disk(name, &command).directory(&program.directory).run_tests()?);
        }
    }
    Ok(crash::note(&tests))
}

impl Part {
    fn find<'p>(&self, programs: &'p [Program]) -> Result<&'p Program> {
        let mut tests = programs.iter().filter(|program| program.kind == Kind::Test);
        let found = tests.find(|test| test.name == self.program && test.directory.ends_with(self.package));
        found.ok_or(Error::MissingMetadata(self.program))
    }

    fn arguments(&self) -> Vec<&'static str> {
        [&["--nocapture", "--test-threads=1"], self.filters].concat()
    }
}
