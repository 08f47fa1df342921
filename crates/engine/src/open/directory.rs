//! The first step of an open: finds or creates the directory of a store, and checks its identity.
//!
//! An open also *holds* the directory: all later paths lead to it, even if it is moved.
//!
//! Invariant: nothing is created or changed, including the lock file, before the identity was checked.

use std::path::{Path, PathBuf};

use crate::error::{Error, ErrorKind, Result};
use crate::format::identity::{Identity, LogKind};
use crate::format::names;
use crate::log::create::{IfMissing, Plan, find_or_create};
use crate::options::Options;

/// The purpose of an open. A writer needs stricter checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Intent {
    Read,
    Write,
}

/// Finds the store at `path`, or creates it if the options allow that. Returns its directory, and options whose disk stays with it.
pub(crate) fn find_and_hold(
    path: &Path,
    options: &Options,
    if_missing: IfMissing,
) -> Result<(PathBuf, Options)> {
    find_identity(path, options, if_missing).map_err(with_advice)?;
    options.hold(path, names::IDENTITY)
}

/// Reads the identity file again, because a writer may have enabled a feature since the store was found.
pub(super) fn identity_of(dir: &Path, options: &Options, intent: Intent) -> Result<Identity> {
    let identity = find_identity(dir, options, IfMissing::Fail).map_err(with_advice)?;
    if intent == Intent::Write && identity.features.read_only_compatible != 0 {
        let text = format!(
            "{} uses features that this program can read and not write (bits {:#x}); open it for reading only",
            dir.display(),
            identity.features.read_only_compatible
        );
        return Err(Error::new(ErrorKind::NotAStore, text));
    }
    Ok(*identity)
}

/// Adds advice to an error that reports damage.
pub(super) fn with_advice(error: Error) -> Error {
    if error.kind() != ErrorKind::Damaged {
        return error;
    }
    let step = "nothing was changed; `pentad verify` lists what is bad, `pentad repair` copies the rest into a new store";
    Error::new(ErrorKind::Damaged, format!("{error}; {step}"))
}

fn find_identity(path: &Path, options: &Options, if_missing: IfMissing) -> Result<Box<Identity>> {
    let plan = Plan { kind: LogKind::Commits, alignment: options.alignment };
    find_or_create(&options.environment, path, plan, if_missing)
}
