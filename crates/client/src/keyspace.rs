//! The keyspace of a cluster as a [`Keyspace`](pentad_keyspace::Keyspace).
//!
//! | file | contents |
//! | --- | --- |
//! | `remote` | the keyspace of a client |
//! | `snapshot_view` | a view for which a node holds a snapshot |
//! | `paged_read` | one read on a view, page by page |
//! | `watch` | watches and the batch log |

mod paged_read;
mod remote;
mod snapshot_view;
mod watch;

pub(crate) use remote::Remote;
