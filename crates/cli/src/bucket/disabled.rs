//! Refuses URLs in a build without object storage, and says how to get one with it.

use pentad_engine::Options;

use crate::error::{Failure, Result};
use crate::place::{Alter, Look};

/// A long value in a bucket. This build has none.
#[derive(Debug)]
pub(crate) enum Upload {}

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

pub(crate) fn look<T>(url: &str, _: impl FnOnce(&dyn Look) -> Result<T>) -> Result<T> {
    Err(refusal(url))
}

pub(crate) fn alter<T>(url: &str, _create: bool, _: impl FnOnce(&dyn Alter) -> Result<T>) -> Result<T> {
    Err(refusal(url))
}

pub(crate) fn has_entries(url: &str) -> Result<bool> {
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
        _ => return Failure::Usage(format!("{scheme}:// is not known here; name a path")),
    };
    Failure::Usage(format!(
        "this pentad was built without object storage, which {scheme}:// needs; install it with \
         `cargo install --locked --path crates/cli --features {feature}`"
    ))
}
