//! Tests of the service `Keys` and the network client over loopback, with a plain store instead of a node.

mod answers;
mod conformance;
mod hostile;
mod local;
mod own_writes;
mod retries;
mod server;
mod versions;
mod watch_start;
mod watches;
