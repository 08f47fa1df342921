//! `backup`: takes a backup of the store. The other verbs for backups share its settings and its formats.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use pentad_any::{BackupInfo, BackupOptions, BackupReport, BackupSubject, LocalOptions, Options};
use pentad_keyspace::{Address, Error, ErrorKind};
use pentad_local_backend::Directory;
use serde_json::{Map, Value};

use crate::args::{BackupArgs, Global};
use crate::bucket;
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::output::{Output, warn};
use crate::progress::Progress;
use crate::session::{self, Access};
use crate::text::human;

/// Takes a backup, and removes old ones if the user asked for that.
pub(crate) fn take(global: &Global, arguments: &BackupArgs) -> Result<()> {
    let bucket = global.bucket()?;
    let mut options = access_options(global, arguments, bucket.as_deref())?;
    if let Some(count) = arguments.keep {
        options = options.keep(count as usize);
    }
    if let Some(age) = arguments.keep_for {
        options = options.keep_for(age);
    }
    if let Some(interval) = arguments.interval {
        options = options.interval(interval);
    }
    if arguments.follow {
        return super::follow::run(global, &arguments.to, options);
    }
    // The backup of a bucket does not look for signals, and a kill does it no harm.
    if bucket.is_none() {
        interrupt::watch()?;
    }
    let progress = Progress::new("backing up", Some(0));
    let take = |subject: BackupSubject| {
        let taken = subject.take(arguments.to.as_os_str(), &options, &mut |done, total| {
            progress.set(done, total);
            interrupt::flow()
        });
        taken.map_err(|error| match error.kind() {
            ErrorKind::Other if interrupt::requested() => {
                Failure::Interrupted.after("no backup was made".to_owned())
            }
            ErrorKind::StoreNotFound if bucket.is_some() => error.into(),
            _ => refusal(error),
        })
    };
    let taken = match (&bucket, global.endpoints()) {
        (Some(url), _) => take(BackupSubject::Bucket(url.clone())),
        (None, Some(endpoints)) => {
            take(BackupSubject::Cluster(global.client().connect_blocking(endpoints)?.into()))
        }
        (None, None) => session::files(global, global.options(), Access::Read, |store| {
            take(BackupSubject::Keyspace(Arc::new(Directory::new(store.clone()))))
        }),
    };
    progress.clear();
    let taken = taken?;
    for warning in &taken.warnings {
        warn(&warning.to_string());
    }
    let mut output = Output::new();
    if global.json {
        output.json(&taken_object(&taken))?;
    } else {
        output.line(&taken_line(&taken, bucket.is_none()))?;
    }
    output.finish()
}

/// The credentials and the keys of the store and of its backups.
fn access_options(global: &Global, arguments: &BackupArgs, bucket: Option<&str>) -> Result<BackupOptions> {
    let key = global.encryption_key()?;
    let mut target = options_for(global, &arguments.to, bucket)?;
    if let Some(own) = &arguments.to_encryption_key_file {
        if key.is_some() && bucket.is_none() {
            return Err(Failure::Usage(
                "two encryption keys are only for the backup of a store in a bucket".to_owned(),
            ));
        }
        target = bucket::with_key(target, own.read()?);
    }
    let mut options = BackupOptions::new().target(target);
    if let Some(key) = key {
        options = bucket::with_store_key(options, key);
    }
    Ok(options)
}

/// The settings that reach the `backups`, and the store if it is in a `bucket`.
pub(crate) fn options_for(global: &Global, backups: &Path, bucket: Option<&str>) -> Result<Options> {
    let mut options = match bucket {
        Some(url) => bucket::open_options(url, None, Access::Read)?,
        None => Options::new(),
    };
    if let Address::Bucket(url) = Address::resolve(backups)? {
        options = bucket::open_options(&url, None, Access::Read)?;
    }
    if let Some(key) = global.encryption_key()? {
        options = bucket::with_key(options, key);
    }
    Ok(options.directory(LocalOptions::new().engine(global.options())))
}

pub(super) fn rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_nanos(time).to_string()
}

/// Whether the store has returned to an older state between two continuous backups.
pub(crate) fn is_rollback(earlier: &BackupInfo, later: &BackupInfo) -> bool {
    later.first_sequence < earlier.sequence
}

/// Describes the gap or the rollback between two continuous backups.
pub(crate) fn gap_line(earlier: &BackupInfo, later: &BackupInfo) -> String {
    format!(
        "{}: backup {} ends with commit {} at {}, and backup {} begins with commit {} at {}",
        if is_rollback(earlier, later) { "rollback" } else { "gap" },
        earlier.number,
        earlier.sequence,
        rfc3339(earlier.last_time),
        later.number,
        later.first_sequence,
        rfc3339(later.first_time),
    )
}

/// Classifies a backup error by exit code: either the arguments are unusable, or the machine failed.
pub(crate) fn refusal(error: Error) -> Failure {
    match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::StoreNotFound | ErrorKind::NotAStore => {
            Failure::Refused(error.to_string())
        }
        _ => error.into(),
    }
}

fn taken_line(taken: &BackupReport, may_link: bool) -> String {
    let BackupReport { backup, copied, copied_bytes, linked, reused, removed, .. } = taken;
    let linked = if may_link { format!("{} linked, ", human::count(*linked)) } else { String::new() };
    let mut line = format!(
        "backup {}: up to commit {}, {} in {}: {} copied ({}), {linked}{} from earlier backups",
        backup.number,
        backup.sequence,
        human::bytes(backup.bytes),
        human::counted(backup.files, "file", "files"),
        human::count(*copied),
        human::bytes(*copied_bytes),
        human::count(*reused),
    );
    if *removed > 0 {
        line.push_str(&format!("; deleted {}", human::counted(*removed as u64, "old backup", "old backups")));
    }
    line
}

/// Formats a backup as a line of a list.
pub(super) fn line(backup: &BackupInfo) -> String {
    let mut line = format!(
        "{}\t{}\tcommit {}\t{}\t{}",
        backup.number,
        rfc3339(backup.taken),
        backup.sequence,
        human::counted(backup.files, "file", "files"),
        human::bytes(backup.bytes),
    );
    if backup.is_continuous {
        line.push_str(&format!(
            "\trestores commits {} to {}, {} to {}",
            backup.first_sequence,
            backup.sequence,
            rfc3339(backup.first_time),
            rfc3339(backup.last_time),
        ));
    }
    line
}

/// Formats a backup as fields of a JSON object.
pub(super) fn object(backup: &BackupInfo) -> Map<String, Value> {
    let fields = [
        ("number", Value::from(backup.number)),
        ("sequence", backup.sequence.into()),
        ("oldest", backup.oldest.into()),
        ("taken", rfc3339(backup.taken).into()),
        ("files", backup.files.into()),
        ("bytes", backup.bytes.into()),
        ("continuous", backup.is_continuous.into()),
        ("first_sequence", backup.first_sequence.into()),
        ("first_time", rfc3339(backup.first_time).into()),
        ("last_time", rfc3339(backup.last_time).into()),
    ];
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

fn taken_object(taken: &BackupReport) -> Value {
    let mut object = object(&taken.backup);
    for (name, value) in [
        ("copied", taken.copied),
        ("copied_bytes", taken.copied_bytes),
        ("linked", taken.linked),
        ("reused", taken.reused),
        ("given_up", taken.removed as u64),
    ] {
        object.insert(name.to_owned(), value.into());
    }
    object.into()
}
