//! The steps that only a writer takes, in an open and in the promotion of a reader.

use std::path::Path;
use std::sync::Arc;

use crate::env::{Environment, TakeoverGuard};
use crate::error::{ErrorKind, Result};
use crate::format::align_up;
use crate::log::checkpoint::reader::Checkpoint;
use crate::log::directory::ownership;
use crate::log::publisher::Publisher;
use crate::log::recovery::resume::resume;
use crate::log::recovery::{Recovered, Replay};
use crate::log::sealing::unlisted;
use crate::log::writer::{LogContext, LogWriter, PAGE_BYTES};
use crate::maintenance::tasks::Maintenance;
use crate::options::{Options, Warning};
use crate::state::background_errors::BackgroundErrors;
use crate::write::settings::RECORDING;

/// Makes this process the owner of the directory, for writing.
pub(super) fn take_ownership(
    environment: &Environment,
    dir: &Path,
    guard: &Arc<TakeoverGuard>,
    options: &Options,
) -> Result<()> {
    ownership::take(environment, dir, guard)?;
    if guard.is_armed() {
        options.warn(Warning::SharedFolder, &ownership::warning(dir));
    }
    // This replaces the segments that the catalog does not list yet by copies. It must follow the takeover,
    // because an earlier writer on another mount would go on writing to the replaced files.
    unlisted::renew_names(&*environment.disk, dir)
}

/// Makes the log writable, and publishes its end to the readers in other processes. `replay` gets the
/// undecided frames. Fails if a writer on another mount takes the store meanwhile.
pub(super) fn resume_and_publish(
    context: &LogContext,
    recovered: Recovered,
    replay: &mut dyn Replay,
    publisher: Option<Arc<Publisher>>,
    guard: &TakeoverGuard,
    options: &Options,
    errors: &BackgroundErrors,
) -> Result<LogWriter> {
    let publisher = publisher.map(|publisher| context.catalog.publisher.get_or_init(|| publisher));
    let disk = &*context.environment.disk;
    ownership::confirm(disk, &context.dir, guard, None)?;
    let mut writer = resume(context.clone(), recovered, replay)?;
    if let Some(publisher) = publisher {
        match publisher.start(&mut writer, align_up(options.segment_bytes, PAGE_BYTES), options) {
            Err(error) if options.shared => return Err(error),
            // A full disk or a file system without shared maps must not prevent an unshared open.
            started => errors.record("admitting readers", started),
        }
    }
    ownership::confirm(disk, &context.dir, guard, writer.head.as_ref())?;
    Ok(writer)
}

/// Prepares a loaded store for commits. Removes all checkpoints but `kept`, and `kept` too if the open has
/// found damage in it. Then drops the entries that expired or left the retention while the store was closed,
/// and records the settings.
pub(super) fn begin_writes(maintenance: &Maintenance, kept: Option<&Checkpoint>) -> Result<()> {
    let intact = kept.filter(|file| file.damage.get().is_none());
    maintenance.remove_checkpoints(&intact.map(Checkpoint::paths).unwrap_or_default())?;
    let committer = &maintenance.committer;
    let state = &committer.state;
    state.note_expiries();
    state.limit_short_segments();
    state.apply_retention(state.published.tail());
    state.collect(state.oldest_snapshot());
    // A full disk must not prevent an open, so the maintenance tries again.
    match committer.record_settings() {
        Err(error) if error.kind() != ErrorKind::DiskFull => return Err(error),
        recorded => state.background_errors.record(RECORDING, recorded),
    }
    Ok(())
}
