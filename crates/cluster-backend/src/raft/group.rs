//! A running Raft group, as the rest of the node sees it.
//!
//! | file | contents |
//! | --- | --- |
//! | `handle` | `Group` and its parts; proposes commands |
//! | `lifecycle` | starts, initializes and stops the group |
//! | `proposal_queue` | gathers writes into batches |
//! | `read_index` | the read index, confirmed by a majority or by the lease |
//! | `snapshots` | takes snapshots, and purges the log |
//! | `catch_up` | keeps the log that a member needs after its snapshot |
//! | `membership` | changes the members |
//! | `handover` | transfers the leadership |
//! | `bundling` | decides when writes begin to share entries |
//! | `levels` | keeps new kinds of commands from older members |
//! | `state`, `observe` | the state of the group at one moment, and the methods that read it |
//! | `lag` | measures in time how far members are behind |
//! | `leader` | knows who leads, and ends the calls that wait for a former leader |
//! | `stall` | keeps a node from leading while its disk hangs |

mod bundling;
mod catch_up;
pub(super) mod handle;
mod handover;
pub(super) mod lag;
mod leader;
pub(super) mod levels;
pub(super) mod lifecycle;
pub(super) mod membership;
pub(super) mod observe;
pub(super) mod proposal_queue;
pub(super) mod read_index;
pub(super) mod snapshots;
mod stall;
pub(super) mod state;
