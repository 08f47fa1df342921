//! `bench`: runs the workloads of YCSB on a new directory or on a cluster.

mod clients;
mod report;
mod table;

pub(crate) use clients::run;
