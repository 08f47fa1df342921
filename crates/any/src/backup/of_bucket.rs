//! Takes, finds, verifies and restores the backups of a store that lives in a bucket.
//!
//! Such a store does not use the engine, so its backups have their own form: each is a copy of the store's
//! objects, and has one state. The object backend does the work (its type is `Backups` in this file). The
//! functions here apply this crate's options to it, and convert its results to this crate's reports.

use pentad_keyspace::files::Observer;
use pentad_keyspace::{Address, ErrorKind, Result};
use pentad_object_backend::{Backup, Backups};

use super::mount::classify;
use super::options::Keep;
use super::report::time_of;
use super::source::cancelled;
use super::{refuse_in_memory, unsupported, url_of};
use crate::{BackupCheck, BackupInfo, BackupOptions, BackupReport, Options, RestorePoint, Restored};

/// Adds a backup of the store at `url` to `to`, and removes the old backups. If `to` is full, it verifies the
/// newest backup, removes the old backups first, and tries once more.
pub(super) fn take(url: &str, to: &Address, options: &BackupOptions) -> Result<BackupReport> {
    let url = refuse_in_memory(url)?;
    let bucket_options = options.target_options().bucket;
    // Without a key of their own, the backups get the key of the store.
    let backups_key = bucket_options.key().or_else(|| options.store_key.clone());
    // Check the store before the target is created, so that a wrong key leaves the target untouched.
    bucket_options.clone().encryption_key(options.store_key.clone()).check_store(url)?;
    let backups = bucket_options.encryption_key(backups_key).create(true).open_backups(url_of(to)?)?;

    let attempt = || backups.take_with_key(url, options.store_key.clone());
    let mut removed = 0;
    let taken = match attempt() {
        Err(disk_full) if classify(disk_full.clone()).kind() == ErrorKind::DiskFull => {
            let Some(newest) = backups.numbers().pop() else { return Err(disk_full) };
            // Older backups may go only if the newest backup can replace them.
            backups.verify(newest).map_err(|error| classify(error).context(disk_full))?;
            removed = remove_old(&backups, options.keep)?;
            attempt()?
        }
        taken => taken?,
    };

    let mut warnings = Vec::new();
    match remove_old(&backups, options.keep) {
        Ok(count) => removed += count,
        // With `Keep::All`, the call only deletes unused objects, and that can wait.
        Err(error) if options.keep == Keep::All => {
            warnings.push(error.context("unused objects stay until the next backup"))
        }
        Err(error) => return Err(error),
    }
    let Backup { objects, copied, copied_bytes, .. } = taken;
    Ok(BackupReport {
        backup: info(&taken),
        copied,
        copied_bytes,
        linked: 0,
        reused: objects - copied,
        removed,
        warnings,
    })
}

/// Removes the backups that `keep` does not cover, and returns their number. It also deletes unused objects.
/// The caller must have verified the newest backup.
fn remove_old(backups: &Backups, keep: Keep) -> Result<usize> {
    let kept_count = match keep {
        Keep::All => usize::MAX,
        Keep::Newest(count) => count,
        Keep::For(age) => {
            let is_young = |backup: &&Backup| time_of(backup.taken_ns).elapsed().unwrap_or_default() <= age;
            // One older backup stays too, because the store may still have had its state `age` ago.
            backups.list()?.iter().filter(is_young).count() + 1
        }
    };
    backups.keep_newest(kept_count)
}

/// The backups at `place`, if they are the backups of a store in a bucket. `None` tells the caller to treat
/// the place as the backups of a directory or a cluster.
pub(super) fn find(place: &Address, options: &Options) -> Result<Option<Backups>> {
    // The object backend keeps its data in the folder `chunks`. Test for that folder first, because the open
    // would list every file below any directory.
    if matches!(place, Address::Directory(path) if !path.join("chunks").is_dir()) {
        return Ok(None);
    }
    match options.bucket.clone().create(false).open_backups(url_of(place)?) {
        Err(error) if matches!(error.kind(), ErrorKind::StoreNotFound | ErrorKind::NotAStore) => Ok(None),
        Ok(backups) if backups.is_empty() && matches!(place, Address::Bucket(_)) => Ok(None),
        opened => Ok(Some(opened?)),
    }
}

/// Verifies the backup with this `number`, or all backups.
pub(super) fn verify(
    backups: &Backups,
    number: Option<u64>,
    progress: Observer<'_>,
) -> Result<Vec<BackupCheck>> {
    let mut checks = Vec::new();
    let numbers = match number {
        Some(number) => vec![number],
        None => backups.numbers(),
    };
    for number in numbers {
        // The backend reports no progress, so this call only lets the caller cancel.
        if progress(0, 0).is_break() {
            return Err(cancelled());
        }
        let damage = match backups.verify(number) {
            Ok(_) => Vec::new(),
            Err(error) if error.kind() == ErrorKind::Damaged => vec![error.to_string()],
            Err(error) => return Err(error),
        };
        checks.push(BackupCheck { number, damage });
    }
    Ok(checks)
}

/// Makes a store in the bucket at `url` from one of the backups at `from`.
pub(super) fn restore(from: &Address, options: &Options, point: RestorePoint, url: &str) -> Result<Restored> {
    if point.at.is_some() {
        return Err(unsupported("the backup of a bucket has only one state; choose it by its number"));
    }
    let backups = options.bucket.clone().create(false).open_backups(url_of(from)?)?;
    let (backup, verified) = backups.restore(point.number, refuse_in_memory(url)?)?;
    Ok(Restored {
        backup: info(&backup),
        sequence: backup.sequence,
        entries: verified.entries,
        damage: Vec::new(),
    })
}

/// The public description of `backup`. It has one state, so its first and its last state are the same.
pub(super) fn info(backup: &Backup) -> BackupInfo {
    let taken = time_of(backup.taken_ns);
    BackupInfo {
        number: backup.number,
        sequence: backup.sequence,
        oldest: backup.oldest,
        taken,
        files: backup.objects,
        bytes: backup.bytes,
        is_continuous: false,
        first_sequence: backup.sequence,
        first_time: taken,
        last_time: taken,
    }
}
