//! The state that all tasks of a running node share.
//!
//! The folders above this one add their methods to [`Shared`]. Each calls only its own methods and those of
//! lower folders.
//!
//! | file | contents |
//! | --- | --- |
//! | `shared` | [`Shared`] itself |
//! | `limits` | the limits that an operator can configure |
//! | `protocols` | the servers of other protocols that receive relayed messages |
//! | `request_ids` | assigns ids to requests that have none |
//! | `read_index` | asks the leader for a read index, once for many readers |
//! | `turn_queue`, `key_set` | orders the turns and the writes that share a key |

mod key_set;
mod limits;
mod protocols;
mod read_index;
mod request_ids;
mod shared;
mod turn_queue;

pub(crate) use key_set::KeySet;
pub(crate) use limits::{Limits, ServiceLimits};
pub use protocols::Relay;
pub(crate) use read_index::ReadIndexes;
pub(crate) use shared::{Shared, Storage};
