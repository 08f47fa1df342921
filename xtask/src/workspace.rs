//! The location of the workspace, and cargo's information about it.
//!
//! Invariant: every query is `--locked`, so no check can change `Cargo.lock`.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::{Metadata, MetadataCommand};

use crate::error::{Error, Result};
use crate::run::Task;

/// The workspace from which this program was built.
#[derive(Debug)]
pub(crate) struct Workspace {
    root: PathBuf,
    target: PathBuf,
    metadata: Metadata,
}

impl Workspace {
    /// Asks cargo about the workspace. Only about its members, so nothing is downloaded.
    pub(crate) fn locate() -> Result<Self> {
        // Cargo passes the package of the running binary. If the binary was started without cargo, the
        // current directory decides, as for cargo itself.
        let mut command = MetadataCommand::new();
        if let Some(package) = env::var_os("CARGO_MANIFEST_DIR") {
            command.manifest_path(Path::new(&package).join("Cargo.toml"));
        }
        let metadata = command.cargo_path(cargo()).no_deps().other_options(["--locked".to_owned()]).exec()?;
        Ok(Self {
            root: metadata.workspace_root.clone().into_std_path_buf(),
            target: metadata.target_directory.clone().into_std_path_buf(),
            metadata,
        })
    }

    /// The directory of the root manifest.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn target(&self) -> &Path {
        &self.target
    }

    /// A program that `.ci/install` provides, or else the one on the `PATH`.
    pub(crate) fn tool(&self, name: &str) -> PathBuf {
        let installed = self.root.join(format!("target/{name}/bin/{name}"));
        if installed.exists() { installed } else { name.into() }
    }

    /// The members of the workspace, without their dependencies.
    pub(crate) fn members(&self) -> &Metadata {
        &self.metadata
    }

    /// The members of the workspace at `manifest`, without their dependencies.
    pub(crate) fn members_of(&self, manifest: &str) -> Result<Metadata> {
        Ok(MetadataCommand::new()
            .cargo_path(cargo())
            .manifest_path(self.root.join(manifest))
            .no_deps()
            .exec()?)
    }

    /// The target tuple of this machine.
    pub(crate) fn host(&self) -> Result<String> {
        let host = Task::program("rustc", &["--print", "host-tuple"]).directory(&self.root).answer()?;
        Ok(host.trim().to_owned())
    }

    /// The profiles at the end of the root manifest, as TOML.
    pub(crate) fn profiles(&self) -> Result<String> {
        let path = self.root.join("Cargo.toml");
        let text = fs::read_to_string(&path).map_err(|source| Error::File { path, source })?;
        Ok(text.find("[profile.").map_or("", |start| &text[start..]).to_owned())
    }

    /// The complete dependency graph of the workspace at `manifest` for this machine, including third-party crates.
    /// Downloads missing ones.
    pub(crate) fn graph(&self, manifest: &str) -> Result<Metadata> {
        let options = ["--locked".to_owned(), "--filter-platform".to_owned(), self.host()?];
        Ok(MetadataCommand::new()
            .cargo_path(cargo())
            .manifest_path(self.root.join(manifest))
            .other_options(options)
            .exec()?)
    }

    /// `path` relative to the root, with `/`. Fails if it is outside.
    pub(crate) fn relative(&self, path: &Path) -> Result<String> {
        let inside = path.strip_prefix(&self.root).map_err(|_| Error::File {
            path: path.to_owned(),
            source: std::io::Error::other(format!("lies outside the workspace {}", self.root.display())),
        })?;
        Ok(inside.to_string_lossy().replace('\\', "/"))
    }

    /// A cargo command in the root directory.
    pub(crate) fn cargo(&self, arguments: &[&str]) -> Task {
        Task::cargo(arguments).directory(&self.root)
    }
}

/// The cargo that started this program, so that the tasks use the same toolchain.
pub(crate) fn cargo() -> OsString {
    env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}
