//! `cluster`: shows the members, the leader and the state of a cluster, and changes its membership.

mod init;
mod recover;
mod report;
mod requests;
mod writability;

pub(crate) use requests::run;
