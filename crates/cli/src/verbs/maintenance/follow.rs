//! `backup --follow`: runs a continuous backup until a signal ends it, and prints its reports.

use std::path::Path;
use std::time::Duration;

use pentad_any::{BackupEvent, BackupOptions, BackupStatus, ContinuousBackup, LocalOptions, Options};
use pentad_keyspace::{Address, Error};
use serde_json::json;

use super::backup::{gap_line, is_rollback, object, refusal, rfc3339};
use crate::args::Global;
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::node_directory::store_to_read;
use crate::output::{Output, warn};
use crate::text::human;

/// How often the command looks for a signal.
const SIGNAL_CHECK: Duration = Duration::from_millis(50);

/// Follows the store that the arguments name.
pub(super) fn run(global: &Global, to: &Path, options: BackupOptions) -> Result<()> {
    let address = match global.endpoints() {
        Some(endpoints) => Address::Cluster(endpoints.to_vec()),
        None => Address::Directory(directory(global)?.to_owned()),
    };
    interrupt::watch()?;
    let is_json = global.json;
    let options = options.on_event(move |event| print_event(event, is_json));
    let of_store =
        Options::new().directory(LocalOptions::new().engine(global.options())).cluster(global.client());
    let backup = ContinuousBackup::beside(address, &of_store, to.as_os_str(), &options).map_err(refusal)?;
    while !interrupt::requested() {
        std::thread::sleep(SIGNAL_CHECK);
    }
    backup.stop().map_err(|error| {
        let status = backup.status();
        if is_json {
            print_problem("error", &error, &status);
        }
        refusal(error).after(lag_line(&status))
    })
}

fn directory(global: &Global) -> Result<&Path> {
    if global.bucket()?.is_some() {
        let text = "--follow is for a directory or a cluster; a store on object storage takes single backups";
        return Err(Failure::Usage(text.to_owned()));
    }
    let path = global.store()?;
    if store_to_read(path)? != path {
        let text = format!("{} belongs to a node; follow its cluster with --endpoints", path.display());
        return Err(Failure::Refused(text));
    }
    Ok(path)
}

fn print_event(event: BackupEvent, is_json: bool) {
    match event {
        BackupEvent::Copied { backup, copied_bytes, lag, interrupted } => {
            if let Some(earlier) = &interrupted {
                let cause = if is_rollback(earlier, &backup) {
                    "the store has returned to an older state"
                } else {
                    "the store no longer has the log between them"
                };
                warn(&format!("{}; {cause}", gap_line(earlier, &backup)));
            }
            if is_json {
                let mut object = object(&backup);
                object.insert("copied_bytes".to_owned(), copied_bytes.into());
                object.insert("lag_seconds".to_owned(), json!(lag.as_secs_f64()));
                object.insert("gap_after".to_owned(), json!(interrupted.map(|it| it.sequence)));
                print(|output| output.json(&object.into()));
            } else {
                let line = format!(
                    "backup {}: up to commit {} at {}, {} copied, lag {}",
                    backup.number,
                    backup.sequence,
                    rfc3339(backup.last_time),
                    human::bytes(copied_bytes),
                    human::duration(lag),
                );
                print(|output| output.line(&line));
            }
        }
        BackupEvent::Failed(error, status) => {
            if is_json {
                print_problem("error", &error, &status);
            }
            warn(&format!("{}: {}", lag_line(&status), refusal(error)));
        }
        BackupEvent::Warning(warning, status) => {
            if is_json {
                print_problem("warning", &warning, &status);
            }
            warn(&warning.to_string());
        }
    }
}

/// The object has no field `sequence`, so that no monitor takes it for a success.
fn print_problem(field: &str, problem: &Error, status: &BackupStatus) {
    let object = json!({
        field: problem.to_string(),
        "lag_seconds": status.lag.as_secs_f64(),
        "last_sequence": status.sequence,
    });
    print(|output| output.json(&object));
}

/// The backup matters more than its report.
fn print(write: impl FnOnce(&mut Output) -> Result<()>) {
    let mut output = Output::new();
    if let Err(failure) = write(&mut output).and_then(|()| output.finish()) {
        warn(&format!("the backup goes on without its report: {failure}"));
    }
}

pub(crate) fn lag_line(status: &BackupStatus) -> String {
    let time = human::duration(status.lag);
    match status.sequence {
        Some(sequence) => format!("the backup ends with commit {sequence}, and is {time} behind"),
        None => format!("the backup has copied nothing in {time}"),
    }
}
