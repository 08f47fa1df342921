//! `backup --follow`: runs a continuous backup until a signal ends it.
//!
//! The backup runs on a thread of its own. It reports each round, and each problem, as an event, which this
//! file prints. The *lag* is how far the backup is behind the store, in time. The main thread only waits for
//! a signal, and then stops the backup, which runs a last round.

use std::path::Path;
use std::time::Duration;

use pentad_any::{
    BackupEvent, BackupInfo, BackupOptions, BackupStatus, ContinuousBackup, LocalOptions, Options,
};
use pentad_keyspace::{Address, Error};
use serde_json::json;

use super::backup::{gap_line, is_rollback, object, refusal, rfc3339};
use crate::args::Global;
use crate::error::{Failure, Result};
use crate::place::node_directory::store_to_read;
use crate::terminal::interrupt;
use crate::terminal::output::{Output, warn};
use crate::text::human;

/// How often the command looks for a signal.
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Backs up the store that the arguments name into `to`. Fails if the last round fails.
pub(super) fn run(global: &Global, to: &Path, options: BackupOptions) -> Result<()> {
    let address = match global.endpoints() {
        Some(endpoints) => Address::Cluster(endpoints.to_vec()),
        None => Address::Directory(store_directory(global)?.to_owned()),
    };
    interrupt::watch()?;
    let is_json = global.json;
    let options = options.on_event(move |event| print_event(event, is_json));
    let store_options =
        Options::new().directory(LocalOptions::new().engine(global.options())).cluster(global.client());
    let backup =
        ContinuousBackup::beside(address, &store_options, to.as_os_str(), &options).map_err(refusal)?;
    while !interrupt::requested() {
        std::thread::sleep(SIGNAL_CHECK_INTERVAL);
    }
    let Err(error) = backup.stop() else { return Ok(()) };
    let status = backup.status();
    if is_json {
        print_problem("error", &error, &status);
    }
    Err(refusal(error).after(lag_line(&status)))
}

/// The directory of `--store`. Refuses a bucket, and the directory of a node.
fn store_directory(global: &Global) -> Result<&Path> {
    if global.bucket()?.is_some() {
        let text = "--follow is for a directory or a cluster; a store on object storage takes single backups";
        return Err(Failure::Usage(text.to_owned()));
    }
    let path = global.store()?;
    // A node keeps its store in a subdirectory.
    let is_node = store_to_read(path)? != path;
    if is_node {
        let text = format!("{} belongs to a node; follow its cluster with --endpoints", path.display());
        return Err(Failure::Refused(text));
    }
    Ok(path)
}

fn print_event(event: BackupEvent, is_json: bool) {
    match event {
        BackupEvent::Copied { backup, copied_bytes, lag, interrupted } => {
            // If a round cannot continue the earlier backup, it begins a new one.
            if let Some(earlier) = &interrupted {
                warn_of_gap(earlier, &backup);
            }
            if is_json {
                let mut object = object(&backup);
                object.insert("copied_bytes".to_owned(), copied_bytes.into());
                object.insert("lag_seconds".to_owned(), json!(lag.as_secs_f64()));
                object.insert("gap_after".to_owned(), json!(interrupted.map(|earlier| earlier.sequence)));
                print_or_warn(|output| output.json(&object.into()));
            } else {
                let line = format!(
                    "backup {}: up to commit {} at {}, {} copied, lag {}",
                    backup.number,
                    backup.sequence,
                    rfc3339(backup.last_time),
                    human::bytes(copied_bytes),
                    human::duration(lag),
                );
                print_or_warn(|output| output.line(&line));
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

fn warn_of_gap(earlier: &BackupInfo, later: &BackupInfo) {
    let cause = if is_rollback(earlier, later) {
        "the store has returned to an older state"
    } else {
        "the store no longer has the log between them"
    };
    warn(&format!("{}; {cause}", gap_line(earlier, later)));
}

/// Prints a JSON object with the `problem` in the field `field`. Unlike the report of a round, the object has
/// no field `sequence`, so that no monitor takes it for a success.
fn print_problem(field: &str, problem: &Error, status: &BackupStatus) {
    let object = json!({
        field: problem.to_string(),
        "lag_seconds": status.lag.as_secs_f64(),
        "last_sequence": status.sequence,
    });
    print_or_warn(|output| output.json(&object));
}

/// Writes to standard output. A failure is only a warning, because the backup matters more than its report.
fn print_or_warn(write: impl FnOnce(&mut Output) -> Result<()>) {
    let mut output = Output::new();
    if let Err(failure) = write(&mut output).and_then(|()| output.finish()) {
        warn(&format!("the backup goes on without its report: {failure}"));
    }
}

/// Says how far the backup has come, for the message of a failed round.
pub(crate) fn lag_line(status: &BackupStatus) -> String {
    let time = human::duration(status.lag);
    match status.sequence {
        Some(sequence) => format!("the backup ends with commit {sequence}, and is {time} behind"),
        None => format!("the backup has copied nothing in {time}"),
    }
}
