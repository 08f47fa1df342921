//! `backups`: lists, verifies or removes the backups at a path or a URL. It does not open the store.

use pentad_any::{BackupCheck, Backups};
use serde_json::json;

use super::backup::{gap_line, line, object, options_for, refusal};
use crate::args::{BackupsArgs, Global};
use crate::error::{Failure, Result};
use crate::terminal::interrupt;
use crate::terminal::output::{Output, warn};
use crate::terminal::progress::Progress;

/// Lists the backups, unless `--verify` or `--remove` is given.
pub(crate) fn run(global: &Global, arguments: &BackupsArgs) -> Result<()> {
    global.check_no_endpoints()?;
    let store_url = None;
    let backups = Backups::at(&arguments.from).options(options_for(global, &arguments.from, store_url)?);
    if arguments.verify {
        verify(global, &backups, arguments.number)
    } else if arguments.remove.is_empty() {
        list(global, &backups)
    } else {
        remove(global, &backups, &arguments.remove)
    }
}

/// Prints one line for each backup, and warns of the gaps between continuous backups.
fn list(global: &Global, backups: &Backups) -> Result<()> {
    let infos = backups.list().map_err(refusal)?;
    let mut output = Output::new();
    for backup in &infos {
        if global.json {
            output.json(&object(backup).into())?;
        } else {
            output.line(&line(backup))?;
        }
    }
    output.finish()?;

    // A continuous backup can restore any time from its `first_time` to its `last_time`.
    let continuous = Vec::from_iter(infos.iter().filter(|backup| backup.is_continuous));
    for (earlier, later) in continuous.iter().zip(continuous.iter().skip(1)) {
        if earlier.last_time < later.first_time {
            warn(&gap_line(earlier, later));
        }
    }
    Ok(())
}

/// Verifies the backup with this `number`, or all backups. Fails if one is damaged.
fn verify(global: &Global, backups: &Backups, number: Option<u64>) -> Result<()> {
    let progress = Progress::new("verifying", Some(0));
    let result = backups.verify_observed(number, &mut |done, total| {
        progress.set(done, total);
        interrupt::flow()
    });
    progress.clear();
    let checks = result.map_err(refusal)?;

    // Damage decides the exit code, even if the output has failed.
    let printed = print_checks(global, &checks);
    let damaged = checks.iter().filter(|check| !check.damage.is_empty());
    let damaged_numbers = Vec::from_iter(damaged.map(|check| check.number.to_string()));
    if damaged_numbers.is_empty() {
        return printed;
    }
    let remedy = if backups.are_of_bucket()? {
        "take a new backup, and then delete them with --remove"
    } else {
        "take a new backup, which mends them if the store still has the data, and then verify again; \
         delete those that stay damaged with --remove"
    };
    Err(Failure::Damage(format!("damaged backups: {}; {remedy}", damaged_numbers.join(","))))
}

fn print_checks(global: &Global, checks: &[BackupCheck]) -> Result<()> {
    let mut output = Output::new();
    for check in checks {
        let number = check.number;
        if global.json {
            output.json(&json!({ "number": number, "damage": check.damage }))?;
        } else if check.damage.is_empty() {
            output.line(&format!("backup {number}: sound"))?;
        } else {
            for damage in &check.damage {
                output.line(&format!("backup {number}: damaged: {damage}"))?;
            }
        }
    }
    output.finish()
}

fn remove(global: &Global, backups: &Backups, numbers: &[u64]) -> Result<()> {
    backups.remove(numbers).map_err(refusal)?;
    let mut output = Output::new();
    for number in numbers {
        if global.json {
            output.json(&json!({ "removed": number }))?;
        } else {
            output.line(&format!("backup {number}: removed"))?;
        }
    }
    output.finish()
}
