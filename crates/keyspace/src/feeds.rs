//! The facts about named feeds that servers and front ends need. `pentad-any` has the feeds themselves.

pub use pentad_core::feeds::{FEEDS, FeedStatus, Record, is_record_within, record_key, split_record_key};

use crate::{Consistency, Error, ErrorKind, Keyspace, Result};

/// The id of the history in which the sequences of a store count: the id of its cluster, or else its incarnation. A
/// directory has the same id when it is served.
pub async fn history_id(keyspace: &dyn Keyspace) -> Result<u128> {
    // A client learns the id and the limits of its server with its first call.
    keyspace.find_namespace(FEEDS, Consistency::Linearizable).await?;
    let id = keyspace.files().map_or_else(|| keyspace.store_id(), |files| files.incarnation().into());
    match id.try_into() {
        Ok(id) if keyspace.capabilities().history => Ok(u128::from_le_bytes(id)),
        _ => {
            let place = keyspace.place();
            let text = format!(
                "{place} has neither feeds nor the id of a history, because a bucket keeps no older values; use a plain watch"
            );
            Err(Error::new(ErrorKind::Unsupported, text))
        }
    }
}
