//! The interfaces of a node to its machine: tasks, timers, files, randomness and connections.
//!
//! Code that takes part in the consensus uses these instead of Tokio and the standard library. In the product
//! they are the real ones, without indirection. In the unit tests of this crate the simulation replaces them
//! on its own thread.

mod disk_path;
mod disk_permit;
pub(crate) mod raft_runtime;
pub(crate) mod real;
mod task_set;

pub(crate) use disk_path::DiskPath;
pub(crate) use disk_permit::DiskPermits;
pub(crate) use task_set::TaskSet;

#[cfg(not(test))]
pub(crate) use real::{
    Channel, JoinHandle, RaftRuntime, environment, interval, now, sleep, spawn, spawn_blocking, timeout,
    timeout_at,
};

#[cfg(test)]
pub(crate) use crate::simulation::{
    Channel, JoinHandle, RaftRuntime, environment, interval, now, sleep, spawn, spawn_blocking, timeout,
    timeout_at,
};
