//! `backup`: takes a backup of a store in a directory, a cluster or a bucket.
//!
//! A *single* backup holds one state of the store. With `--follow`, the verb runs a *continuous* backup
//! instead, which keeps copying new commits, and can restore every state between its first and last commit.
//!
//! In a `BackupInfo`, `sequence` is the last commit of the backup. A continuous backup restores the commits
//! from `first_sequence` to `sequence`.
//!
//! This file also has the parts that `backups`, `restore` and `serve --backup` share: the options that reach
//! the backups, the classification of their errors, and the description of a backup as text and as JSON.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use pentad_any::{BackupInfo, BackupOptions, BackupReport, BackupSubject, LocalOptions, Options};
use pentad_keyspace::{Address, Error, ErrorKind};
use pentad_local_backend::Directory;
use serde_json::{Map, Value};

use crate::args::{BackupArgs, Global};
use crate::error::{Failure, Result};
use crate::place::bucket;
use crate::place::session::{self, Access};
use crate::terminal::interrupt;
use crate::terminal::output::{Output, warn};
use crate::terminal::progress::Progress;
use crate::text::human;

/// Takes a backup, and removes old ones if the user asked for that.
pub(crate) fn take(global: &Global, arguments: &BackupArgs) -> Result<()> {
    let bucket = global.bucket()?;
    let mut options = access_options(global, arguments, bucket.as_deref())?.hard_links(arguments.hard_links);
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

    let report = take_single(global, &arguments.to, bucket.as_deref(), &options)?;
    for warning in &report.warnings {
        warn(&warning.to_string());
    }
    let mut output = Output::new();
    if global.json {
        output.json(&report_object(&report))?;
    } else {
        let shows_links = bucket.is_none();
        output.line(&report_line(&report, shows_links))?;
    }
    output.finish()
}

/// Takes a single backup into `to`, with a progress bar. `bucket` is the URL of the store, if it has one.
fn take_single(
    global: &Global,
    to: &Path,
    bucket: Option<&str>,
    options: &BackupOptions,
) -> Result<BackupReport> {
    // The backup of a bucket does not check for signals. A signal ends the process then, which does no harm.
    if bucket.is_none() {
        interrupt::watch()?;
    }
    let progress = Progress::new("backing up", Some(0));
    // The *subject* is the store to back up. The callback stops the backup after a signal.
    let back_up = |subject: BackupSubject| {
        let result = subject.take(to.as_os_str(), options, &mut |done, total| {
            progress.set(done, total);
            interrupt::flow()
        });
        result.map_err(|error| match error.kind() {
            ErrorKind::Other if interrupt::requested() => {
                Failure::Interrupted.after("no backup was made".to_owned())
            }
            ErrorKind::StoreNotFound if bucket.is_some() => error.into(),
            _ => refusal(error),
        })
    };
    let result = match (bucket, global.endpoints()) {
        (Some(url), _) => back_up(BackupSubject::Bucket(url.to_owned())),
        (None, Some(endpoints)) => {
            back_up(BackupSubject::Cluster(global.client().connect_blocking(endpoints)?.into()))
        }
        (None, None) => session::files(global, global.options(), Access::Read, |store| {
            back_up(BackupSubject::Keyspace(Arc::new(Directory::new(store.clone()))))
        }),
    };
    progress.clear();
    result
}

/// The credentials and the encryption keys of the store and of its backups.
///
/// The key of `--encryption-key-file` serves both, unless `--to-encryption-key-file` gives the backups a key
/// of their own. Only a store in a bucket is encrypted itself, so only there do two keys make sense.
fn access_options(global: &Global, arguments: &BackupArgs, bucket: Option<&str>) -> Result<BackupOptions> {
    let store_key = global.encryption_key()?;
    // `target` holds the options that open the backups. It begins with the key of `--encryption-key-file`.
    let mut target = options_for(global, &arguments.to, bucket)?;
    if let Some(backup_key_file) = &arguments.to_encryption_key_file {
        if store_key.is_some() && bucket.is_none() {
            return Err(Failure::Usage(
                "two encryption keys are only for the backup of a store in a bucket".to_owned(),
            ));
        }
        target = bucket::with_key(target, backup_key_file.read()?);
    }
    let mut options = BackupOptions::new().target(target);
    if let Some(key) = store_key {
        options = bucket::with_store_key(options, key);
    }
    Ok(options)
}

/// The options that reach the `backups`, which are a path or a URL. `bucket` is the URL of the store, if the
/// store is in a bucket. The options then reach that store too.
pub(crate) fn options_for(global: &Global, backups: &Path, bucket: Option<&str>) -> Result<Options> {
    let mut options = match bucket {
        Some(store_url) => bucket::open_options(store_url, None, Access::Read)?,
        None => Options::new(),
    };
    // These options replace those above. The options of a bucket come from the environment, and not from its
    // URL, so one set serves both the store and the backups.
    if let Address::Bucket(backups_url) = Address::resolve(backups)? {
        options = bucket::open_options(&backups_url, None, Access::Read)?;
    }
    if let Some(key) = global.encryption_key()? {
        options = bucket::with_key(options, key);
    }
    Ok(options.directory(LocalOptions::new().engine(global.options())))
}

pub(super) fn rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_nanos(time).to_string()
}

/// Whether the store has returned to an older state between two continuous backups. The `later` backup then
/// begins before the last commit of the `earlier` one.
pub(crate) fn is_rollback(earlier: &BackupInfo, later: &BackupInfo) -> bool {
    later.first_sequence < earlier.sequence
}

/// Describes the break between two continuous backups: a rollback, or else a gap that neither backup covers.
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

/// Converts a backup error into a failure. An error that the arguments have caused becomes
/// `Failure::Refused`, which has another exit code than a failure of the machine.
pub(crate) fn refusal(error: Error) -> Failure {
    match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::StoreNotFound | ErrorKind::NotAStore => {
            Failure::Refused(error.to_string())
        }
        _ => error.into(),
    }
}

/// Formats the result of a backup. With `shows_links`, the line also counts the linked files, which share
/// their disk blocks with the store.
fn report_line(report: &BackupReport, shows_links: bool) -> String {
    let BackupReport { backup, copied, copied_bytes, linked, reused, removed, .. } = report;
    let links = if shows_links { format!("{} linked, ", human::count(*linked)) } else { String::new() };
    let mut line = format!(
        "backup {}: up to commit {}, {} in {}: {} copied ({}), {links}{} from earlier backups",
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

fn report_object(report: &BackupReport) -> Value {
    let mut object = object(&report.backup);
    for (name, value) in [
        ("copied", report.copied),
        ("copied_bytes", report.copied_bytes),
        ("linked", report.linked),
        ("reused", report.reused),
        // This is the number of old backups that were deleted.
        ("given_up", report.removed as u64),
    ] {
        object.insert(name.to_owned(), value.into());
    }
    object.into()
}
