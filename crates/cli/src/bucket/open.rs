//! Opens a store on object storage for one verb.
//!
//! Invariant: a reading verb writes nothing to the bucket, and does not disturb the writer. A writing
//! verb becomes the writer, and closes the store at its end.

use std::env;
use std::time::Duration;

use pentad_object_backend::{Error, ErrorKind, ObjectOptions};

use super::alter::BucketAlter;
use super::look::BucketLook;
use crate::error::{Failure, Result};
use crate::output::warn;
use crate::place::{Alter, Look};

/// How often a writing verb looks for tables to compact. The verb waits if there are too many.
const REFRESH: Duration = Duration::from_millis(200);

/// The options for `url`. Endpoint and credentials come from the environment.
pub(super) fn options(url: &str) -> Result<ObjectOptions> {
    if url.to_ascii_lowercase().starts_with("memory:") {
        return Err(Failure::Usage("memory:// would lose everything when the command ends".to_owned()));
    }
    let machine = env::var_os("PENTAD_MACHINE_CREDENTIALS").is_some_and(|value| value == "1");
    Ok(ObjectOptions::new().machine_credentials(machine).refresh(REFRESH))
}

/// Runs `work` on the store as of its last durable commit.
pub(crate) fn look<T>(url: &str, work: impl FnOnce(&dyn Look) -> Result<T>) -> Result<T> {
    work(&BucketLook { view: options(url)?.open_snapshot(url)?, url })
}

/// Whether there is a store with entries at `url`.
pub(crate) fn has_entries(url: &str) -> Result<bool> {
    match options(url)?.open_snapshot(url) {
        Err(error) if error.kind() == ErrorKind::StoreNotFound => Ok(false),
        view => Ok(!view?.is_empty()?),
    }
}

/// Runs `work` on the store, as its only writer.
pub(crate) fn alter<T>(url: &str, create: bool, work: impl FnOnce(&dyn Alter) -> Result<T>) -> Result<T> {
    let backend = options(url)?.create(create).open(url)?;
    let result = work(&BucketAlter(backend.store()));
    // The verb has waited for its commits. A failure here would make a script repeat them.
    if let Err(error) = backend.close() {
        warn(&format!("the store did not close cleanly, but keeps all acknowledged commits: {error}"));
    }
    result
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        match error.kind() {
            ErrorKind::InvalidInput => Self::Usage(text),
            ErrorKind::Damaged => Self::Damage(text),
            kind => Self::Bucket {
                text,
                outcome_unknown: matches!(kind, ErrorKind::Unavailable | ErrorKind::Fenced),
            },
        }
    }
}
