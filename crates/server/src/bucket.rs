//! The backend of servers that share a bucket. They need no disk and no Raft group.
//!
//! | file | contents |
//! | --- | --- |
//! | `store` | the open store, the writer's lease, the other servers and the tokens |
//! | `takeover` | chooses the writer |
//! | `backend` | sends writes to the writer, and reports the roles |

mod backend;
mod store;
mod takeover;

pub use backend::BucketRole;
pub(crate) use backend::start;
