//! Rejects bucket URLs in a build without object storage, and explains how to enable it.

use std::sync::Arc;

use pentad_engine::Options;
use pentad_keyspace::Keyspace;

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

    pub(crate) fn publish(&self) -> Result<()> {
        match *self {}
    }
}

pub(crate) fn open(url: &str, _: Access) -> Result<Arc<dyn Keyspace>> {
    Err(refusal(url))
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
