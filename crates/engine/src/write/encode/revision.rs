//! Determines the key revision of each entry of a group: which version of its key it is.
//!
//! Invariant: a value continues the count of the newest entry of its key that its commit finds, possibly in
//! the same group or the same commit. If that entry is a tombstone or has expired, the key is new. So
//! key revisions follow from the log alone, and not from the way in which commits were grouped.

use crate::format::entry::KeyRevision;
use crate::index::Change;
use crate::planted::{Bug, planted};
use crate::write::evaluate::Plan;
use crate::write::item::{Item, ItemValue};

/// The key revision of an item; `None` for the first version of a key and for a tombstone. `earlier` is the last change
/// of its key in the group, with its revision. `stored` returns the revision of the live version before the group.
#[cfg_attr(optimized, inline(always))]
pub(super) fn revision_of(
    item: &Item<'_>,
    plan: &Plan<'_>,
    earlier: Option<(&Change<'_>, KeyRevision)>,
    stored: impl FnOnce() -> Option<KeyRevision>,
) -> Option<KeyRevision> {
    let earlier = if planted(Bug::CountFromBeforeTheGroup) { None } else { earlier };
    if matches!(item.value, ItemValue::Tombstone) || item.key.is_system() {
        return None;
    }
    let previous = match earlier {
        Some((change, revision)) => change.version.is_live_at(plan.time).then_some(revision),
        None => stored(),
    };
    previous.map(KeyRevision::next)
}
