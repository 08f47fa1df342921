//! `restore`: makes a new store from a backup. `--store` names the new store.
//!
//! The backups of a bucket restore only into a bucket, and all other backups only into a directory. With
//! `--cluster`, that directory becomes the directory of a node for a new cluster, with the store inside it.
//!
//! The verb checks that the backups fit the target, restores the store, records the option for compression,
//! and prints its report.

use std::time::Instant;

use pentad_any::{Backups, RestorePoint, Restored};
use pentad_cluster_backend::Node;
use pentad_keyspace::{Address, Error, ErrorKind};
use serde_json::{Value, json};

use super::backup::{object, options_for, refusal};
use super::verify::{damage_line, damage_object};
use crate::args::{Global, RestoreArgs};
use crate::error::{Failure, Result};
use crate::place::node_directory::check_writable;
use crate::terminal::interrupt;
use crate::terminal::output::{Output, warn};
use crate::terminal::progress::Progress;
use crate::text::human;

/// Makes the store. Fails if the backup is damaged.
pub(crate) fn run(global: &Global, arguments: &RestoreArgs) -> Result<()> {
    let bucket = global.bucket()?;
    let backups =
        Backups::at(&arguments.from).options(options_for(global, &arguments.from, bucket.as_deref())?);
    let target_name = match &bucket {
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
    let point = restore_point(arguments);
    let restore_into = |target: Address| {
        let result = backups.restore_observed(point, &target, &mut |done, total| {
            progress.set(done, total);
            interrupt::flow()
        });
        result.map_err(|error| restore_failure(error, arguments, &target_name))
    };
    let result = match bucket {
        Some(url) => restore_into(Address::Bucket(url)),
        // `Node::restore` builds the directory of the node, and has the callback fill in its store.
        None if arguments.cluster => {
            Node::restore(global.store()?, |store| restore_into(Address::Directory(store.into())))
        }
        None => restore_into(Address::Directory(global.store()?.into())),
    };
    progress.clear();
    let report = result?;

    record_compression(global, arguments, &report)?;
    print_report(global, arguments, &report, &target_name, begun)
}

/// The state that `--at`, `--damaged` and the number of a backup select.
fn restore_point(arguments: &RestoreArgs) -> RestorePoint {
    let point =
        if arguments.damaged { RestorePoint::even_if_damaged() } else { arguments.at.unwrap_or_default() };
    match arguments.number {
        Some(number) => point.in_backup(number),
        None => point,
    }
}

fn restore_failure(error: Error, arguments: &RestoreArgs, target_name: &str) -> Failure {
    match error.kind() {
        ErrorKind::Other if interrupt::requested() => {
            Failure::Interrupted.after(format!("{target_name} was not created"))
        }
        ErrorKind::Damaged => Failure::Damage(error.to_string()),
        ErrorKind::NotRetained => Failure::Refused(format!(
            "{error}; `pentad backups {}` shows the commits and times that can be restored",
            arguments.from.display()
        )),
        _ => refusal(error),
    }
}

/// Records `--compress` or `--no-compress` in the new store. That needs an open for writing, so a node and a
/// damaged store get a warning instead.
fn record_compression(global: &Global, arguments: &RestoreArgs, report: &Restored) -> Result<()> {
    if global.compression().is_none() {
        return Ok(());
    }
    if arguments.cluster || !report.damage.is_empty() {
        warn("the compression stays that of the backup; give the option to `serve` or `repair`");
    } else {
        global.options().open(global.store()?)?.close()?;
    }
    Ok(())
}

/// Prints the result of a restore. Fails if the new store is damaged.
fn print_report(
    global: &Global,
    arguments: &RestoreArgs,
    report: &Restored,
    target_name: &str,
    begun: Instant,
) -> Result<()> {
    let Restored { backup, sequence, entries, damage } = report;
    let mut output = Output::new();
    if global.json {
        let mut object = object(backup);
        // This replaces the last commit of the backup, because `--at` may have restored an earlier commit.
        object.insert("sequence".to_owned(), (*sequence).into());
        object.insert("entries".to_owned(), (*entries).into());
        object.insert("seconds".to_owned(), json!(begun.elapsed().as_secs_f64()));
        let regions = damage.iter().map(|region| Value::from(damage_object(region)));
        object.insert("damage".to_owned(), regions.collect());
        output.json(&object.into())?;
    } else {
        for region in damage {
            output.line(&damage_line("damaged", region))?;
        }
        output.line(&format!(
            "restored: backup {}, up to commit {}, {} ({}) in {target_name}, {}",
            backup.number,
            sequence,
            human::counted(*entries, "entry", "entries"),
            human::bytes(backup.bytes),
            human::duration(begun.elapsed()),
        ))?;
    }
    output.finish()?;
    if arguments.cluster {
        warn(
            "a token that was revoked after the last backup is valid again. If the nodes ask for tokens, check \
             `pentad token list` before clients can reach them",
        );
    }
    if damage.is_empty() {
        return Ok(());
    }
    Err(Failure::Damage(format!(
        "{target_name} is damaged in {}; `pentad repair` copies the rest into a new store",
        human::counted(damage.len() as u64, "region", "regions")
    )))
}

/// For a restore into a directory: refuses a directory that belongs to a node, and the backups of a bucket.
fn check_directory(global: &Global, backups: &Backups) -> Result<()> {
    check_writable(global.store()?)?;
    if backups.are_of_bucket()? {
        let text = "these are the backups of a bucket, so --store must be a URL, such as file:///DIRECTORY; \
                    `pentad copy` moves the store on from there";
        return Err(Failure::Refused(text.to_owned()));
    }
    Ok(())
}

/// For a restore into a bucket: refuses the options that need a directory, and the backups of other stores.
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
