//! The backend of servers that share a bucket. They need no disk and no Raft group.
//!
//! The store keeps *claims* in the bucket, and the newest one names the *writer*. It also renews the writer's
//! *lease*: the time in which a server may assume that it is still the writer. A *standby* is a server that
//! takes over when the writer stops.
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
#[cfg(test)]
pub(crate) use backend::check_writer;
pub(crate) use backend::start;
