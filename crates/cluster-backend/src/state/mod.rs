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
//! | `turns` | the turns that this node has granted |

mod limits;
mod protocols;
mod read_index;
mod request_ids;
mod shared;
mod turns;

pub(crate) use limits::{Limits, ServiceLimits};
pub use protocols::Relay;
pub(crate) use read_index::ReadIndexes;
pub(crate) use shared::{Shared, Storage};
pub(crate) use turns::Turns;
