//! `restore`: makes a new store from a backup.

use std::path::Path;
use std::time::Instant;

use pentad_cluster_backend::Node;
use pentad_engine::{ErrorKind, RestoreReport};
use serde_json::{Value, json};

use super::backup::{object, refusal};
use super::verify::{damage_line, damage_object};
use crate::args::{Global, RestoreArgs};
use crate::bucket;
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::node_directory::check_writable;
use crate::output::{Output, warn};
use crate::progress::Progress;
use crate::repository::Repository;
use crate::text::human;
use crate::text::time::rfc3339;

/// Makes the store. Fails if the backup is damaged.
pub(crate) fn run(global: &Global, arguments: &RestoreArgs) -> Result<()> {
    if let Some(url) = global.bucket()? {
        return bucket::restore(global, &url, arguments);
    }
    let path = global.store()?;
    check_writable(path)?;
    if bucket::has_backups(&arguments.from)? {
        let text = "these are the backups of a bucket, so --store must be a URL, such as file:///DIRECTORY; \
                    `pentad copy` moves the store on from there";
        return Err(Failure::Refused(text.to_owned()));
    }
    let begun = Instant::now();
    interrupt::watch()?;
    let backups = Repository::at(global, &arguments.from, false)?.backups().map_err(refusal)?;
    let progress = Progress::new("restoring", Some(0));
    let mut on_progress = |done: pentad_engine::Progress| {
        progress.set(done.done_bytes, done.total_bytes);
        interrupt::flow()
    };
    let failure = |error: pentad_engine::Error| match error.kind() {
        ErrorKind::Cancelled => Failure::Interrupted.after(format!("{} was not created", path.display())),
        ErrorKind::Damaged => Failure::Damage(error.to_string()),
        ErrorKind::NotRetained => Failure::Refused(format!(
            "{error}; `pentad backups {}` shows the commits and times that can be restored",
            arguments.from.display()
        )),
        _ => refusal(error),
    };
    let mut restore = |store: &Path| {
        let restored = match arguments.at {
            Some(point) => backups.restore_at(arguments.number, point, store, &mut on_progress),
            None if arguments.damaged => backups.restore_damaged(arguments.number, store, &mut on_progress),
            None => backups.restore(arguments.number, store, &mut on_progress),
        };
        restored.map_err(failure)
    };
    let report = if arguments.cluster { Node::restore(path, restore) } else { restore(path) };
    progress.clear();
    let report = report?;
    let RestoreReport { backup, sequence, entries, damage, .. } = &report;
    let mut output = Output::new();
    if global.json {
        let mut object = object(backup);
        object.insert("sequence".to_owned(), sequence.0.into());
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
            "restored: backup {}, up to commit {}, {} ({}) in {}, {}",
            backup.number,
            sequence,
            human::counted(*entries, "entry", "entries"),
            human::bytes(backup.bytes),
            path.display(),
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
            "{} is damaged in {}; `pentad repair` copies the rest into a new store",
            path.display(),
            human::counted(places, "region", "regions")
        ))),
    }
}
