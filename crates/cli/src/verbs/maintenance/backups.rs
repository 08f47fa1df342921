//! `backups`: lists, verifies or removes backups.

use pentad_any::Backups;
use serde_json::json;

use super::backup::{gap_line, line, object, options_for, refusal};
use crate::args::{BackupsArgs, Global};
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::output::{Output, warn};
use crate::progress::Progress;

pub(crate) fn run(global: &Global, arguments: &BackupsArgs) -> Result<()> {
    global.check_no_endpoints()?;
    let backups = Backups::at(&arguments.from).options(options_for(global, &arguments.from, None)?);
    if arguments.verify {
        verify(global, &backups, arguments.number)
    } else if arguments.remove.is_empty() {
        list(global, &backups)
    } else {
        remove(global, &backups, &arguments.remove)
    }
}

fn list(global: &Global, backups: &Backups) -> Result<()> {
    let backups = backups.list().map_err(refusal)?;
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

fn verify(global: &Global, backups: &Backups, number: Option<u64>) -> Result<()> {
    let progress = Progress::new("verifying", Some(0));
    let checks = backups.verify_observed(number, &mut |done, total| {
        progress.set(done, total);
        interrupt::flow()
    });
    progress.clear();
    let checks = checks.map_err(refusal)?;
    let mut output = Output::new();
    let printed = checks.iter().try_for_each(|check| {
        let number = check.number;
        if global.json {
            output.json(&json!({ "number": number, "damage": check.damage }))
        } else if check.damage.is_empty() {
            output.line(&format!("backup {number}: sound"))
        } else {
            check
                .damage
                .iter()
                .try_for_each(|damage| output.line(&format!("backup {number}: damaged: {damage}")))
        }
    });
    let printed = printed.and_then(|()| output.finish());
    let damaged = checks.iter().filter(|check| !check.damage.is_empty());
    let numbers = Vec::from_iter(damaged.map(|check| check.number.to_string())).join(",");
    if numbers.is_empty() {
        return printed;
    }
    let remedy = if backups.are_of_bucket()? {
        "take a new backup, and then delete them with --remove"
    } else {
        "take a new backup, which mends them if the store still has the data, and then verify again; \
         delete those that stay damaged with --remove"
    };
    Err(Failure::Damage(format!("damaged backups: {numbers}; {remedy}")))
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
