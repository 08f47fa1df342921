//! Loads the registrations of namespaces from the system entries at open.
//!
//! If a registration is damaged, the store refuses to look up unknown names and to create namespaces, because
//! the number could belong to the lost namespace.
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
    let mut fault = None;
    for prefix in [NAMES, DROPPED] {
        let keys = state.system_keys(prefix);
        fault = fault.or(keys.lost);
        for key in keys.known {
            match load_namespace(state, &key) {
                Err(error) if error.kind() == ErrorKind::Damaged => fault = fault.or(Some(error)),
                loaded => loaded?,
            }
        }
    }
    if fault.is_none() && !state.log.skipped.is_empty() {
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
    // Intact registrations have every number, and the search would load the runs.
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
    let number = key.strip_prefix(DROPPED).and_then(|number| number.try_into().ok());
    let keyspace = number.map(u32::from_be_bytes).and_then(Keyspace::numbered).ok_or_else(malformed)?;
    let by = match value {
        Ok(None) => return Ok(()),
        Ok(Some(value)) => value[..].try_into().map(u64::from_le_bytes).map_err(|_| malformed())?,
        // The namespace was certainly dropped, and no view from before that is in use.
        Err(error) if error.kind() == ErrorKind::Damaged => 0,
        Err(error) => return Err(error),
    };
    state.namespaces.mark_dropped(keyspace, Sequence(by));
    Ok(())
}

/// Reports a namespace that has entries and no registration. A skipped frame may have contained it.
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
