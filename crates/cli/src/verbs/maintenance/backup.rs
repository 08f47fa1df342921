//! `backup` and `backups`: takes a backup of the store, and lists the existing ones.

use pentad_any::cluster_backup::{self, BackupError};
use pentad_engine::{BackupInfo, BackupReport, ErrorKind};
use serde_json::{Map, Value};

use crate::args::{BackupArgs, BackupsArgs, Global};
use crate::bucket;
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::output::{Output, warn};
use crate::progress::Progress;
use crate::repository::Repository;
use crate::session::{self, Access};
use crate::text::human;
use crate::text::time::rfc3339;

/// Takes a backup, and removes old ones if the user asked for that.
pub(crate) fn take(global: &Global, arguments: &BackupArgs) -> Result<()> {
    if let Some(url) = global.bucket()? {
        return bucket::backup(global, &url, arguments);
    }
    if arguments.follow {
        return super::follow::run(global, arguments);
    }
    interrupt::watch()?;
    let to = Repository::at(global, &arguments.to, true)?;
    let progress = Progress::new("backing up", Some(0));
    let taken = match global.endpoints() {
        Some(endpoints) => of_cluster(global, endpoints, &to, &progress),
        None => session::files(global, to.options.clone(), Access::Read, |store| {
            let taken = store.backup(to.path, &mut |done| {
                progress.set(done.done_bytes, done.total_bytes);
                interrupt::flow()
            });
            taken.map_err(|error| match error.kind() {
                ErrorKind::Cancelled => Failure::Interrupted.after("no backup was made".to_owned()),
                _ => refusal(error),
            })
        }),
    };
    progress.clear();
    let taken = taken?;
    to.publish()?;
    let has_limit = arguments.keep.is_some() || arguments.keep_for.is_some();
    let given_up = if has_limit { remove_old(&to, arguments)? } else { 0 };
    if given_up > 0 {
        to.publish()?;
    }
    let mut output = Output::new();
    if global.json {
        output.json(&taken_object(&taken, given_up))?;
    } else {
        output.line(&taken_line(&taken, given_up))?;
    }
    output.finish()
}

/// Removes the backups beyond the limit of the arguments, and all unused files. Returns the number of these backups.
pub(super) fn remove_old(repository: &Repository<'_>, arguments: &BackupArgs) -> Result<usize> {
    let backups = repository.backups().map_err(refusal)?;
    let count = arguments.keep.and_then(|count| usize::try_from(count).ok());
    let removed = match arguments.keep_for {
        Some(age) => backups.keep_younger_than(age),
        None => backups.keep_newest(count.unwrap_or(usize::MAX)),
    };
    removed.map_err(refusal)
}

fn of_cluster(
    global: &Global,
    endpoints: &[String],
    to: &Repository<'_>,
    progress: &Progress,
) -> Result<BackupReport> {
    let client = global.client().connect_blocking(endpoints)?;
    let mut report = |done, total| {
        progress.set(done, total);
        interrupt::flow()
    };
    let skipped = |it: &pentad_client::Failure| warn(&format!("no backup of the replica at {}", it.message));
    let taking = cluster_backup::take(&client, to.path, &to.options, &mut report, &skipped);
    pentad_keyspace::wait(client.drive(taking)).map_err(failure_of)
}

pub(super) fn failure_of(error: BackupError) -> Failure {
    match error {
        BackupError::Remote(failure) => failure.into(),
        BackupError::Local(error) => refusal(error),
        BackupError::Cancelled => Failure::Interrupted.after("no backup was made".to_owned()),
    }
}

/// Lists the backups.
pub(crate) fn list(global: &Global, arguments: &BackupsArgs) -> Result<()> {
    global.check_no_endpoints()?;
    if bucket::has_backups(&arguments.from)? {
        return bucket::list_backups(global, &arguments.from);
    }
    let backups = Repository::at(global, &arguments.from, false)?
        .backups()
        .and_then(|backups| backups.list())
        .map_err(refusal)?;
    let mut output = Output::new();
    for backup in &backups {
        if global.json {
            output.json(&object(backup).into())?;
        } else {
            output.line(&line(backup))?;
        }
    }
    output.finish()?;
    let continuous = Vec::from_iter(backups.iter().filter(|backup| backup.is_continuous));
    for (earlier, later) in continuous.iter().zip(continuous.iter().skip(1)) {
        if earlier.last_time < later.first_time {
            warn(&gap_line(earlier, later));
        }
    }
    Ok(())
}

/// Describes the gap between two continuous backups.
pub(super) fn gap_line(earlier: &BackupInfo, later: &BackupInfo) -> String {
    format!(
        "gap: backup {} ends with commit {} at {}, and backup {} begins with commit {} at {}",
        earlier.number,
        earlier.sequence,
        rfc3339(earlier.last_time),
        later.number,
        later.first_sequence,
        rfc3339(later.first_time),
    )
}

/// Classifies a backup error by exit code: either the arguments are unusable, or the machine failed.
pub(super) fn refusal(error: pentad_engine::Error) -> Failure {
    match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::StoreNotFound | ErrorKind::NotAStore => {
            Failure::Refused(error.to_string())
        }
        _ => error.into(),
    }
}

fn taken_line(taken: &BackupReport, given_up: usize) -> String {
    let BackupReport { backup, copied, copied_bytes, linked, reused, .. } = taken;
    let mut line = format!(
        "backup {}: up to commit {}, {} in {}: {} copied ({}), {} linked, {} from earlier backups",
        backup.number,
        backup.sequence,
        human::bytes(backup.bytes),
        human::counted(backup.files, "file", "files"),
        human::count(*copied),
        human::bytes(*copied_bytes),
        human::count(*linked),
        human::count(*reused),
    );
    if given_up > 0 {
        line.push_str(&format!("; deleted {}", human::counted(given_up as u64, "old backup", "old backups")));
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
        ("sequence", u64::from(backup.sequence).into()),
        ("oldest", u64::from(backup.oldest).into()),
        ("taken", rfc3339(backup.taken).into()),
        ("files", backup.files.into()),
        ("bytes", backup.bytes.into()),
        ("continuous", backup.is_continuous.into()),
        ("first_sequence", u64::from(backup.first_sequence).into()),
        ("first_time", rfc3339(backup.first_time).into()),
        ("last_time", rfc3339(backup.last_time).into()),
    ];
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

fn taken_object(taken: &BackupReport, given_up: usize) -> Value {
    let mut object = object(&taken.backup);
    for (name, value) in [
        ("copied", taken.copied),
        ("copied_bytes", taken.copied_bytes),
        ("linked", taken.linked),
        ("reused", taken.reused),
        ("given_up", given_up as u64),
    ] {
        object.insert(name.to_owned(), value.into());
    }
    object.into()
}
