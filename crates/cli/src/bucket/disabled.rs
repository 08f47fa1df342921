//! Rejects bucket URLs in a build without object storage, and explains how to enable it.

use std::path::Path;
use std::sync::Arc;

use pentad_engine::Options;

use crate::args::{BackupArgs, Global, RestoreArgs};
use crate::error::{Failure, Result};
use crate::session::Access;

/// Backups in a bucket. This build has none.
pub(crate) enum Mount {}

impl Mount {
    pub(crate) fn open(url: &str, _create: bool) -> Result<Self> {
        Err(refusal(url))
    }

    pub(crate) fn attach(&self, _: Options) -> Options {
        match *self {}
    }

    pub(crate) fn make_continuous(&self) {
        match *self {}
    }

    pub(crate) fn publish_round(&self) -> Result<()> {
        match *self {}
    }

    pub(crate) fn publish(&self) -> Result<()> {
        match *self {}
    }
}

pub(crate) fn open_options(url: &str, _: Access) -> Result<pentad_any::Options> {
    Err(refusal(url))
}

pub(crate) fn shared(url: &str, _create: bool) -> Result<Arc<dyn pentad_keyspace::SharedBucket>> {
    Err(refusal(url))
}

pub(crate) fn verify(_: &Global, url: &str) -> Result<()> {
    Err(refusal(url))
}

pub(crate) fn compact(_: &Global, url: &str, _prune: bool) -> Result<()> {
    Err(refusal(url))
}

pub(crate) fn backup(_: &Global, url: &str, _: &BackupArgs) -> Result<()> {
    Err(refusal(url))
}

pub(crate) fn restore(_: &Global, url: &str, _: &RestoreArgs) -> Result<()> {
    Err(refusal(url))
}

pub(crate) fn has_backups(_: &Path) -> Result<bool> {
    Ok(false)
}

pub(crate) fn list_backups(_: &Global, _: &Path) -> Result<()> {
    Err(refusal("file:"))
}

/// Names only the scheme, because the rest of a URL can hold a secret.
fn refusal(url: &str) -> Failure {
    let scheme = url.split(':').next().unwrap_or_default();
    let feature = match scheme {
        "s3" => "s3",
        "gs" => "gcs",
        "az" => "azure",
        "file" => "object",
        _ => return Failure::Usage(format!("{scheme}:// is not supported here; name a path")),
    };
    Failure::Usage(format!(
        "this pentad was built without object storage, which {scheme}:// needs; install it with \
         `cargo install --locked --path crates/cli --features {feature}`"
    ))
}
