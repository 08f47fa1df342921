//! `restore`: makes a new store from a backup.

use std::time::Instant;

use pentad_any::{Backups, RestorePoint, Restored};
use pentad_cluster_backend::Node;
use pentad_keyspace::{Address, Error, ErrorKind};
use serde_json::{Value, json};

use super::backup::{object, options_for, refusal, rfc3339};
use super::verify::{damage_line, damage_object};
use crate::args::{Global, RestoreArgs};
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::node_directory::check_writable;
use crate::output::{Output, warn};
use crate::progress::Progress;
use crate::text::human;

/// Makes the store. Fails if the backup is damaged.
pub(crate) fn run(global: &Global, arguments: &RestoreArgs) -> Result<()> {
    let bucket = global.bucket()?;
    let backups =
        Backups::at(&arguments.from).options(options_for(global, &arguments.from, bucket.as_deref())?);
    let place = match &bucket {
        Some(url) => {
            check_bucket(arguments, &backups)?;
            url.clone()
        }
        None => {
            check_directory(global, &backups)?;
            interrupt::watch()?;
            global.store()?.display().to_string()
        }
    };
    let begun = Instant::now();
    let progress = Progress::new("restoring", Some(0));
    let mut on_progress = |done, total| {
        progress.set(done, total);
        interrupt::flow()
    };
    let failure = |error: Error| match error.kind() {
        ErrorKind::Other if interrupt::requested() => {
            Failure::Interrupted.after(format!("{place} was not created"))
        }
        ErrorKind::Damaged => Failure::Damage(error.to_string()),
        ErrorKind::NotRetained => Failure::Refused(format!(
            "{error}; `pentad backups {}` shows the commits and times that can be restored",
            arguments.from.display()
        )),
        _ => refusal(error),
    };
    let mut point =
        if arguments.damaged { RestorePoint::even_if_damaged() } else { arguments.at.unwrap_or_default() };
    if let Some(number) = arguments.number {
        point = point.in_backup(number);
    }
    let mut restore = |to: Address| backups.restore_observed(point, &to, &mut on_progress).map_err(failure);
    let report = match bucket {
        Some(url) => restore(Address::Bucket(url)),
        None if arguments.cluster => {
            Node::restore(global.store()?, |store| restore(Address::Directory(store.into())))
        }
        None => restore(Address::Directory(global.store()?.into())),
    };
    progress.clear();
    let report = report?;
    if global.compression().is_some() {
        if arguments.cluster || !report.damage.is_empty() {
            warn("the compression stays that of the backup; give the option to `serve` or `repair`");
        } else {
            // An open records the setting.
            global.options().open(global.store()?)?.close()?;
        }
    }
    print_report(global, arguments, &report, &place, begun)
}

/// Prints the result of a restore into `place`. Fails if the new store is damaged.
fn print_report(
    global: &Global,
    arguments: &RestoreArgs,
    report: &Restored,
    place: &str,
    begun: Instant,
) -> Result<()> {
    let Restored { backup, sequence, entries, damage } = report;
    let mut output = Output::new();
    if global.json {
        let mut object = object(backup);
        object.insert("sequence".to_owned(), (*sequence).into());
        object.insert("entries".to_owned(), (*entries).into());
        object.insert("seconds".to_owned(), json!(begun.elapsed().as_secs_f64()));
        let damage = damage.iter().map(|damage| Value::from(damage_object(damage)));
        object.insert("damage".to_owned(), damage.collect());
        output.json(&object.into())?;
    } else {
        for damage in damage {
            output.line(&damage_line("damaged", damage))?;
        }
        output.line(&format!(
            "restored: backup {}, up to commit {}, {} ({}) in {place}, {}",
            backup.number,
            sequence,
            human::counted(*entries, "entry", "entries"),
            human::bytes(backup.bytes),
            human::duration(begun.elapsed()),
        ))?;
    }
    output.finish()?;
    if arguments.cluster {
        let moment =
            if arguments.at.is_some() { format!("commit {sequence}") } else { rfc3339(backup.taken) };
        warn(&format!(
            "the new cluster has the tokens of {moment}: a token that was revoked since is valid again. If the nodes ask for tokens, check \
             `pentad token list` before clients can reach them"
        ));
    }
    match damage.len() as u64 {
        0 => Ok(()),
        places => Err(Failure::Damage(format!(
            "{place} is damaged in {}; `pentad repair` copies the rest into a new store",
            human::counted(places, "region", "regions")
        ))),
    }
}

fn check_directory(global: &Global, backups: &Backups) -> Result<()> {
    check_writable(global.store()?)?;
    if backups.are_of_bucket()? {
        let text = "these are the backups of a bucket, so --store must be a URL, such as file:///DIRECTORY; \
                    `pentad copy` moves the store on from there";
        return Err(Failure::Refused(text.to_owned()));
    }
    Ok(())
}

fn check_bucket(arguments: &RestoreArgs, backups: &Backups) -> Result<()> {
    if arguments.cluster || arguments.damaged || arguments.at.is_some() {
        let text = "--at, --cluster and --damaged are not available for a store on object storage";
        return Err(Failure::Usage(text.to_owned()));
    }
    if !backups.are_of_bucket()? {
        return Err(Failure::Refused(format!(
            "there are no backups of a bucket at {}; for other backups --store must name a directory",
            arguments.from.display()
        )));
    }
    Ok(())
}
