//! Rejects bucket URLs and encryption keys in a build without object storage, and explains how to enable it.

use std::sync::Arc;

use pentad_any::{BackupOptions, Options};

use crate::args::{EncryptionKey, Global, KeyArgs};
use crate::error::{Failure, Result};
use crate::place::session::Access;

pub(crate) fn run_key(_: &Global, _: &KeyArgs) -> Result<()> {
    Err(Failure::not_built_in("encryption", "s3"))
}

pub(crate) fn with_key(_: Options, key: &EncryptionKey) -> Options {
    match *key {}
}

pub(crate) fn with_store_key(_: BackupOptions, key: &EncryptionKey) -> BackupOptions {
    match *key {}
}

pub(crate) fn open_options(url: &str, _: Option<&EncryptionKey>, _: Access) -> Result<Options> {
    Err(refusal(url))
}

pub(crate) fn session_options(
    _: &Global,
    url: &str,
    _: Option<&EncryptionKey>,
    _: Access,
) -> Result<Options> {
    Err(refusal(url))
}

pub(crate) fn shared(_: &Global, url: &str, _create: bool) -> Result<Arc<dyn pentad_keyspace::SharedBucket>> {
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
    Failure::not_built_in(&format!("{scheme}://"), feature)
}
