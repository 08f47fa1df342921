//! Finds the programs that cargo has built, from its messages.

use std::io::Cursor;
use std::path::PathBuf;

use cargo_metadata::{Artifact, Message};

use crate::error::{Error, Result};
use crate::run::Task;
use crate::workspace::Workspace;

/// A program and its package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Program {
    /// The name of the target, such as an example, a test program or a library.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    /// The directory of the package's manifest.
    pub(crate) directory: PathBuf,
}

/// Runs the cargo command `build` and returns the programs that `is_wanted` accepts. A second run, which
/// finds everything built, provides the messages.
pub(crate) fn of(
    workspace: &Workspace,
    build: &[&str],
    is_wanted: impl Fn(&Artifact) -> bool,
) -> Result<Vec<Program>> {
    built_by(|line| workspace.cargo(line), build, is_wanted)
}

/// The same, where `cargo` makes the commands.
pub(crate) fn built_by(
    cargo: impl Fn(&[&str]) -> Task,
    build: &[&str],
    is_wanted: impl Fn(&Artifact) -> bool,
) -> Result<Vec<Program>> {
    cargo(build).run()?;
    let quiet = [build, &["--quiet", "--message-format", "json-render-diagnostics"]].concat();
    read(&cargo(&quiet).answer()?, &build.join(" "), is_wanted)
}

fn read(messages: &str, build: &str, is_wanted: impl Fn(&Artifact) -> bool) -> Result<Vec<Program>> {
    let mut found = Vec::new();
    for message in Message::parse_stream(Cursor::new(messages)) {
        let message =
            message.map_err(|source| Error::Output { command: format!("cargo {build}"), source })?;
        if let Message::CompilerArtifact(artifact) = message
            && is_wanted(&artifact)
            && let Some(path) = artifact.executable
        {
            let manifest = artifact.manifest_path.into_std_path_buf();
            let directory = manifest.parent().map(PathBuf::from).unwrap_or_default();
            found.push(Program { name: artifact.target.name, path: path.into_std_path_buf(), directory });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use cargo_metadata::TargetKind;

    use super::{Program, read};

    #[test]
    fn programs_are_read_from_the_messages_of_cargo() {
        let artifact = |kind: &str, executable: &str| {
            format!(
                r#"{{"reason":"compiler-artifact","package_id":"path+file:///w#a@0.1.0","manifest_path":"/w/a/Cargo.toml","target":{{"kind":["{kind}"],"crate_types":["bin"],"name":"tour","src_path":"/w/a/tour.rs","edition":"2024","doc":false,"doctest":false,"test":false}},"profile":{{"opt_level":"1","debuginfo":0,"debug_assertions":true,"overflow_checks":true,"test":false}},"features":[],"filenames":[],"executable":{executable},"fresh":true}}"#
            )
        };
        let messages = [
            artifact("example", r#""/w/target/debug/examples/tour""#),
            artifact("bin", r#""/w/target/debug/tour""#),
            artifact("example", "null"),
            r#"{"reason":"build-finished","success":true}"#.to_owned(),
        ];
        let is_example = |artifact: &cargo_metadata::Artifact| artifact.target.is_kind(TargetKind::Example);
        let found = read(&messages.join("\n"), "build", is_example).unwrap();
        let tour = Program {
            name: "tour".to_owned(),
            path: "/w/target/debug/examples/tour".into(),
            directory: "/w/a".into(),
        };
        assert_eq!(found, [tour]);
    }
}
