//! Finds the programs that cargo has built, from its messages.

use std::io;
use std::path::PathBuf;

use cargo_metadata::Message;

use crate::run::Task;

/// A program and its package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Program {
    /// The name of the target. Unit tests have the name of their library.
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) path: PathBuf,
    /// The directory of the package's manifest.
    pub(crate) directory: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Command,
    Example,
    Test,
}

impl Program {
    /// A test program in the environment that `cargo test` provides.
    pub(crate) fn test(&self, arguments: &[&str]) -> Task {
        Task::program(&self.path, arguments)
            .directory(&self.directory)
            .variable("CARGO_MANIFEST_DIR", &self.directory.to_string_lossy())
    }
}

/// The programs in the output of `--message-format=json`.
pub(crate) fn read(messages: &[u8]) -> io::Result<Vec<Program>> {
    let mut found = Vec::new();
    for message in Message::parse_stream(messages) {
        if let Message::CompilerArtifact(artifact) = message?
            && let Some(path) = artifact.executable
        {
            let kind = match (artifact.profile.test, artifact.target.is_example()) {
                (true, _) => Kind::Test,
                (false, true) => Kind::Example,
                (false, false) => Kind::Command,
            };
            let directory = artifact.manifest_path.parent().map(PathBuf::from).unwrap_or_default();
            found.push(Program { name: artifact.target.name, kind, path: path.into(), directory });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::{Kind, Program, read};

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
        let found = read(messages.join("\n").as_bytes()).unwrap();
        let tour = Program {
            name: "tour".to_owned(),
            kind: Kind::Example,
            path: "/w/target/debug/examples/tour".into(),
            directory: "/w/a".into(),
        };
        let command = Program { kind: Kind::Command, path: "/w/target/debug/tour".into(), ..tour.clone() };
        assert_eq!(found, [tour, command]);
    }
}
