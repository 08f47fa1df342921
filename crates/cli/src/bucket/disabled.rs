//! Rejects bucket URLs in a build without object storage, and explains how to enable it.

use std::sync::Arc;

use crate::args::Global;
use crate::error::{Failure, Result};
use crate::session::Access;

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
