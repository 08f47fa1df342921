//! The options with which the command opens a store on object storage.

use std::env;
use std::sync::Arc;
use std::time::Duration;

use pentad_object_backend::{EncryptionKey, ObjectOptions};

use crate::args::Global;
use crate::error::{Failure, Result};
use crate::place::session::Access;

/// How often a running compaction polls. A writing verb waits if there are too many tables.
const REFRESH: Duration = Duration::from_millis(200);

/// The options for `url`. Endpoint and credentials come from the environment.
pub(super) fn options(url: &str, key: Option<&EncryptionKey>) -> Result<ObjectOptions> {
    if url.to_ascii_lowercase().starts_with("memory:") {
        return Err(Failure::Usage("memory:// would lose everything when the command ends".to_owned()));
    }
    let machine = env::var_os("PENTAD_MACHINE_CREDENTIALS").is_some_and(|value| value == "1");
    Ok(ObjectOptions::new().machine_credentials(machine).encryption_key(key.cloned()).refresh(REFRESH))
}

/// The options for `url`, with the flags that say how to treat another writer.
pub(super) fn writer_options(
    global: &Global,
    url: &str,
    key: Option<&EncryptionKey>,
) -> Result<ObjectOptions> {
    Ok(options(url, key)?.lock_timeout(global.lock_timeout).take_over(global.take_over))
}

/// The options of a verb that reads or writes keys.
pub(crate) fn session_options(
    global: &Global,
    url: &str,
    key: Option<&EncryptionKey>,
    access: Access,
) -> Result<pentad_any::Options> {
    Ok(for_access(writer_options(global, url, key)?, access))
}

/// The options of a verb that opens no writer.
pub(crate) fn open_options(
    url: &str,
    key: Option<&EncryptionKey>,
    access: Access,
) -> Result<pentad_any::Options> {
    Ok(for_access(options(url, key)?, access))
}

fn for_access(options: ObjectOptions, access: Access) -> pentad_any::Options {
    let options = options.create(access == Access::Create).reclaim_after_first_load(access.is_write());
    pentad_any::Options::new().bucket(options)
}

/// The store for `serve`, whose readers refresh every second.
pub(crate) fn shared(
    global: &Global,
    url: &str,
    create: bool,
) -> Result<Arc<dyn pentad_keyspace::SharedBucket>> {
    let options = writer_options(global, url, global.encryption_key()?)?;
    Ok(options.refresh(Duration::from_secs(1)).create(create).shared(url)?)
}
