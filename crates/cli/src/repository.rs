//! `Repository`: the location of backups, a directory or a bucket.
//!
//! Invariant: a verb reports a change only after [`Repository::publish`].

use std::path::Path;

use pentad_engine::{Backups, Options};
use pentad_keyspace::Address;

use crate::args::Global;
use crate::bucket::Mount;
use crate::error::{Failure, Result};

/// The location of backups.
pub(crate) struct Repository<'a> {
    pub(crate) path: &'a Path,
    /// The engine reaches `path` with these options.
    pub(crate) options: Options,
    mount: Option<Mount>,
}

impl<'a> Repository<'a> {
    /// The repository at a path or URL. `create` allows a new one.
    pub(crate) fn at(global: &Global, path: &'a Path, create: bool) -> Result<Self> {
        let mount = match Address::resolve(path)? {
            Address::Directory(_) => None,
            Address::Bucket(url) => Some(Mount::open(&url, create)?),
            Address::Cluster(_) => return Err(in_a_cluster()),
        };
        let options = match &mount {
            Some(mount) => mount.attach(global.options()),
            None => global.options(),
        };
        Ok(Self { path, options, mount })
    }

    /// The repository of a continuous backup. It is created if it is missing.
    pub(crate) fn continuous(global: &Global, path: &'a Path) -> Result<Self> {
        let repository = Self::at(global, path, true)?;
        repository.mount.iter().for_each(Mount::make_continuous);
        Ok(repository)
    }

    /// As [`Self::publish`], with a fixed number of requests. It frees no space.
    pub(crate) fn publish_round(&self) -> Result<()> {
        self.mount.as_ref().map_or(Ok(()), Mount::publish_round)
    }

    pub(crate) fn backups(&self) -> pentad_engine::Result<Backups> {
        self.options.open_backups(self.path)
    }

    /// Makes the changes in a bucket durable. Those in a directory are durable already.
    pub(crate) fn publish(&self) -> Result<()> {
        self.mount.as_ref().map_or(Ok(()), Mount::publish)
    }
}

/// The refusal of a cluster as the location of backups.
pub(crate) fn in_a_cluster() -> Failure {
    let text = "backups are kept in a directory or a bucket, not at a pentad:// URL; see `pentad copy`";
    Failure::Usage(text.to_owned())
}
