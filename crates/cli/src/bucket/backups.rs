//! `backup`, `backups` and `restore` for a store on object storage. `mount.rs` serves the backups of other stores.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use pentad_engine::Timestamp;
use pentad_keyspace::Address;
use pentad_object_backend::{Backup, Backups, Error, ErrorKind};
use serde_json::{Value, json};

use super::maintenance::print;
use super::open::options;
use crate::args::{BackupArgs, Global, RestoreArgs};
use crate::error::{Failure, Result};
use crate::output::warn;
use crate::real_path::real_path;
use crate::text::human::{bytes, counted, duration};
use crate::text::time::rfc3339;

/// Adds a backup of the store at `url`.
pub(crate) fn backup(global: &Global, url: &str, arguments: &BackupArgs) -> Result<()> {
    if arguments.follow {
        let text = "--follow is for a directory or a cluster; a store on object storage takes single backups";
        return Err(Failure::Usage(text.to_owned()));
    }
    let to = url_of(&arguments.to)?;
    let backups = options(&to)?.open_backups(&to).map_err(refusal)?;
    let taken = backups.take(url).map_err(refusal)?;
    let count = match arguments.keep_for {
        Some(age) => Some(count_younger(&backups, age)?.max(1)),
        None => arguments.keep.and_then(|count| usize::try_from(count).ok()),
    };
    let given_up = match backups.keep_newest(count.unwrap_or(usize::MAX)) {
        Err(error) if count.is_none() => {
            warn(&format!("unused objects stay until the next backup: {error}"));
            0
        }
        removed => removed? as u64,
    };
    let Backup { number, sequence, objects, copied, copied_bytes, .. } = taken;
    let (mut object, reused) = (object(&taken), objects - copied);
    for (name, value) in [
        ("copied", copied),
        ("copied_bytes", copied_bytes),
        ("linked", 0),
        ("reused", reused),
        ("given_up", given_up),
    ] {
        object[name] = value.into();
    }
    let mut line = format!(
        "backup {number}: up to commit {sequence}, {} in {}: {copied} copied ({}), {reused} from earlier backups",
        bytes(taken.bytes),
        counted(objects, "file", "files"),
        bytes(copied_bytes),
    );
    if given_up > 0 {
        line.push_str(&format!("; deleted {}", counted(given_up, "old backup", "old backups")));
    }
    print(global, &object, &line)
}

fn count_younger(backups: &Backups, age: Duration) -> Result<usize> {
    let is_younger = |backup: &&Backup| {
        let taken = UNIX_EPOCH + Duration::from_nanos(backup.taken_ns);
        SystemTime::now().duration_since(taken).unwrap_or_default() <= age
    };
    Ok(backups.list()?.iter().filter(is_younger).count())
}

/// Whether `place` has the backups of a store on object storage.
pub(crate) fn has_backups(place: &Path) -> Result<bool> {
    Ok(find(place)?.is_some_and(|backups| !backups.is_empty()))
}

/// Lists the backups at `place`.
pub(crate) fn list_backups(global: &Global, place: &Path) -> Result<()> {
    for backup in open(place)?.list()? {
        let line = format!(
            "{}\t{}\tcommit {}\t{}\t{}",
            backup.number,
            rfc3339(Timestamp(backup.taken_ns)),
            backup.sequence,
            counted(backup.objects, "file", "files"),
            bytes(backup.bytes),
        );
        print(global, &object(&backup), &line)?;
    }
    Ok(())
}

/// Makes a store at `url` from a backup.
pub(crate) fn restore(global: &Global, url: &str, arguments: &RestoreArgs) -> Result<()> {
    if arguments.cluster || arguments.damaged || arguments.at.is_some() {
        let text = "--at, --cluster and --damaged are not available for a store on object storage";
        return Err(Failure::Usage(text.to_owned()));
    }
    // Refuses a store in memory.
    drop(options(url)?);
    let begun = Instant::now();
    let (backup, verified) = open(&arguments.from)?.restore(arguments.number, url).map_err(refusal)?;
    let mut object = object(&backup);
    object["entries"] = verified.entries.into();
    object["seconds"] = begun.elapsed().as_secs_f64().into();
    object["damage"] = json!([]);
    let line = format!(
        "restored: backup {}, up to commit {}, {} ({}) in {url}, {}",
        backup.number,
        backup.sequence,
        counted(verified.entries, "entry", "entries"),
        bytes(backup.bytes),
        duration(begun.elapsed()),
    );
    print(global, &object, &line)
}

fn open(place: &Path) -> Result<Backups> {
    find(place)?.ok_or_else(|| {
        Failure::Refused(format!(
            "there are no backups of a bucket at {}; for other backups --store must name a directory",
            place.display()
        ))
    })
}

fn find(place: &Path) -> Result<Option<Backups>> {
    // The open would list every file below any directory.
    if !matches!(Address::resolve(place)?, Address::Bucket(_)) && !place.join("chunks").is_dir() {
        return Ok(None);
    }
    let url = url_of(place)?;
    match options(&url)?.create(false).open_backups(&url) {
        Err(error) if matches!(error.kind(), ErrorKind::StoreNotFound | ErrorKind::NotAStore) => Ok(None),
        opened => Ok(Some(opened?)),
    }
}

fn url_of(place: &Path) -> Result<String> {
    match Address::resolve(place)? {
        Address::Bucket(url) => Ok(url),
        Address::Directory(path) => url::Url::from_file_path(real_path(&path)?)
            .map(String::from)
            .map_err(|()| Failure::Usage(format!("{} has no file:// address", path.display()))),
        Address::Cluster(_) => Err(crate::repository::in_a_cluster()),
    }
}

fn refusal(error: Error) -> Failure {
    match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::NotAStore => Failure::Refused(error.to_string()),
        _ => error.into(),
    }
}

fn object(backup: &Backup) -> Value {
    json!({
        "number": backup.number,
        "sequence": backup.sequence,
        "oldest": backup.oldest,
        "taken": rfc3339(Timestamp(backup.taken_ns)),
        "files": backup.objects,
        "bytes": backup.bytes,
    })
}
