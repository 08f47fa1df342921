//! The rules of `--publish`. They admit only figures that a reader can measure again.

use super::machine::Machine;
use super::processors::busy_max;
use super::sources::NO_COMMIT;

/// With fewer passes, one outlier moves the median.
const PASSES_MIN: usize = 3;
const NAMED_FILES_MAX: usize = 5;

/// Whether a run has all its rows, or the tenth of `--quick`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scale {
    Full,
    Quick,
}

/// Fails with every rule that a run breaks.
pub(crate) fn check(machine: &Machine, passes: usize, scale: Scale) -> Result<(), String> {
    let mut reasons = Vec::new();
    if scale == Scale::Quick {
        reasons.push("a run with --quick".to_owned());
    }
    if passes < PASSES_MIN {
        reasons.push(format!("fewer than {PASSES_MIN} passes (a row has {passes})"));
    }
    if machine.commit == NO_COMMIT {
        reasons.push("sources without a commit".to_owned());
    }
    if machine.commit.ends_with('+') {
        let mut files = machine.changes.clone();
        if files.len() > NAMED_FILES_MAX {
            files.truncate(NAMED_FILES_MAX);
            files.push("and more".to_owned());
        }
        reasons.push(format!("a changed tree ({})", files.join(", ")));
    }
    let limit = busy_max(machine.processors);
    match machine.busy_processors {
        Some(busy) if busy <= limit => {}
        Some(busy) => {
            reasons.push(format!("a busy machine ({busy:.2} processors in use, {limit:.2} allowed)"))
        }
        None => reasons.push("a machine whose use of processors is unknown".to_owned()),
    }
    if reasons.is_empty() { Ok(()) } else { Err(format!("--publish refuses {}", reasons.join("; "))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broken_rule_is_named() {
        let here = Machine::look("/tmp".as_ref()).unwrap();
        let good = Machine { commit: "abc".into(), processors: 2, busy_processors: Some(0.1), ..here };
        assert_eq!(check(&good, 3, Scale::Full), Ok(()));
        let changed = Machine { commit: "abc+".into(), changes: vec!["main.rs".into()], ..good.clone() };
        let without_git = Machine { commit: NO_COMMIT.into(), ..good.clone() };
        let busy = Machine { busy_processors: Some(1.0), ..good.clone() };
        let unsampled = Machine { busy_processors: None, ..good.clone() };
        for (result, reason) in [
            (check(&good, 2, Scale::Full), "fewer than 3 passes"),
            (check(&good, 3, Scale::Quick), "--quick"),
            (check(&changed, 3, Scale::Full), "a changed tree (main.rs)"),
            (check(&without_git, 3, Scale::Full), "without a commit"),
            (check(&busy, 3, Scale::Full), "a busy machine"),
            (check(&unsampled, 3, Scale::Full), "unknown"),
        ] {
            let error = result.unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
