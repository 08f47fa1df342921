//! Loads the namespaces from the system entries, at open and when a reader follows the log.
//!
//! The keys of a namespace carry its number and not its name. Two kinds of system entries describe
//! namespaces:
//!
//! | prefix | rest of the key | value |
//! | --- | --- | --- |
//! | `NAMES`, a registration | the name | the number |
//! | `DROPPED` | the number | the commit that dropped the namespace |
//!
//! If a registration is damaged, the store refuses to look up unknown names and to create namespaces, because
//! the name or the number could belong to the lost namespace.
//!
//! Invariant: a damaged registration is neither ignored nor a reason to refuse the store. Known namespaces
//! keep working, and calls that depend on the lost registration fail. This module only reads.

use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::format::keyspace::Keyspace;
use crate::numbers::Sequence;
use crate::planted::{Bug, planted};
use crate::state::namespaces::{DROPPED, NAMES, registration};
use crate::state::store_state::StoreState;

/// Reads the registrations of all namespaces.
///
/// # Errors
///
/// When a read fails for any other reason than damage.
pub(crate) fn load_namespaces(state: &StoreState) -> Result<()> {
    // The first reason to believe that a registration is missing.
    let mut fault = None;
    for prefix in [NAMES, DROPPED] {
        let keys = state.system_keys(prefix);
        // `lost` is the error of an unreadable entry that may have this prefix.
        fault = fault.or(keys.lost);
        for key in keys.known {
            match load_namespace(state, &key) {
                Err(error) if error.kind() == ErrorKind::Damaged => fault = fault.or(Some(error)),
                loaded => loaded?,
            }
        }
    }
    let has_skipped_frames = !state.log.skipped.is_empty();
    if fault.is_none() && has_skipped_frames {
        fault = find_unregistered(state);
    }
    let fault = if planted(Bug::RegistrationPassedOver) { None } else { fault };
    let fault = fault.map(|cause| {
        let text = format!(
            "not all namespaces of {} are known any more, so none can be created, and an unknown name may belong to a lost \
             namespace ({cause}); the known ones can be used, and `pentad repair` copies all into a new store",
            state.dir.display()
        );
        Error::new(ErrorKind::Damaged, text)
    });
    // Without a fault, the registrations have every number in use. The search for the highest number in the
    // index is then skipped, because it would load the runs from the checkpoint.
    let highest = if fault.is_some() { state.index.last_named() } else { None };
    state.namespaces.set_recovered(highest, fault);
    Ok(())
}

/// Applies the system entry at `key`, which registers a namespace or records its drop.
pub(super) fn load_namespace(state: &StoreState, key: &[u8]) -> Result<()> {
    let malformed = || {
        let text = format!("the system entry {} is not what was written", escape_key(key));
        Error::damaged(&state.dir, 0, text)
    };
    let value = state.verified_system_value(key);
    if key.starts_with(NAMES) {
        let Some(value) = value? else { return Ok(()) };
        let (name, keyspace) = registration(key, &value).ok_or_else(malformed)?;
        state.namespaces.register(name, keyspace);
        return Ok(());
    }

    // The entry records a drop.
    let number = key.strip_prefix(DROPPED).and_then(|number| number.try_into().ok());
    let keyspace = number.map(u32::from_be_bytes).and_then(Keyspace::numbered).ok_or_else(malformed)?;
    let dropping_commit = match value {
        Ok(None) => return Ok(()),
        Ok(Some(value)) => value[..].try_into().map(u64::from_le_bytes).map_err(|_| malformed())?,
        // The key alone proves the drop. Commit 0 hides the namespace from every view, and no view from
        // before the drop is in use.
        Err(error) if error.kind() == ErrorKind::Damaged => 0,
        Err(error) => return Err(error),
    };
    state.namespaces.mark_dropped(keyspace, Sequence(dropping_commit));
    Ok(())
}

/// Returns an error for the first namespace that has entries and no registration. The open of a damaged store
/// may have skipped the frame with that registration.
fn find_unregistered(state: &StoreState) -> Option<Error> {
    let mut next = Keyspace::numbered(1);
    while let Some(keyspace) = next.and_then(|from| state.index.first_named(from)) {
        if !state.namespaces.was_assigned(keyspace) {
            let text = format!("namespace {} has entries and no name", keyspace.number());
            return Some(Error::damaged(&state.dir, 0, text));
        }
        next = keyspace.number().checked_add(1).and_then(Keyspace::numbered);
    }
    None
}
