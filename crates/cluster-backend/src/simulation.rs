//! A whole cluster in one thread, driven by one seed. `docs/internals/fault-injection.md` is the manual.
//!
//! A *machine* has a number, a disk and a clock. A *process* is one life of a node on a machine. The *ledger*
//! has everything that any node has appended or applied in a run.
//!
//! | real | simulated |
//! | --- | --- |
//! | openraft, with its assertions but without its validation at every access | tasks and timers: the seed picks the next ready task |
//! | the Raft log, the state machine, the engine, snapshots and their transfer | the disk: the simulated disk of the engine's crash tests |
//! | the gRPC services between nodes, and their encoded messages | HTTP/2 and TCP |
//! | bootstrap, joining, forwarding, reads, watches, background tasks | clocks, random numbers, clients |
//!
//! The simulation has these limits:
//!
//! - A task runs until it waits, so races between threads within such a step do not occur.
//! - A node has no task set and no permits here, so the log and the state machine do all their work.
//! - Only scripts start a node from an older image of its disk. At a random moment that can lose writes.
//! - TLS, tokens, the client library, namespaces, moved members and restored clusters take no part.
//! - On a full disk the simulation holds back the log. Other tests cover the log's own waiting.
//! - The simulated disk renames only within a directory, so a received snapshot is copied.
//! - Stores hold a few keys. The table of requests never fills, and each file of a snapshot is one chunk.
//!
//! The simulation injects these faults:
//!
//! | part | faults |
//! | --- | --- |
//! | process | kill or power cut of one node or all, between any two disk operations, also during recovery; orderly restart; pause |
//! | network | cut links, in one direction or both; lost, late, reordered and duplicated messages |
//! | disk | loss of unsynced sectors and names; slow or hung log and store; full disk; failed write or sync |
//! | clock | drift of a tenth; wall clocks up to five hours wrong; suspension |
//! | operator | snapshots, transfers of leadership, joins and removals at any moment |
//!
//! Invariant: the seed decides everything, so a seed that fails once fails every time.
//!
//! | file | contents |
//! | --- | --- |
//! | `executor` | runs all tasks in a random order, and advances the time |
//! | `process` | one run of a node, from its start to its end |
//! | `clock`, `storage`, `network` | the hardware |
//! | `tasks`, `timers`, `raft_runtime` | the environment for the node and for openraft |
//! | `cluster` | the machines, and a supervisor that restarts their nodes |
//! | `plan` | the sizes, limits and kinds of faults of a seed |
//! | `faults`, `slow` | inject the faults, and check the progress on slow disks and links |
//! | `client`, `workloads` | the clients, and the checks of their answers |
//! | `invariants` | the checks of logs, disks and stores |
//! | `scenario` | one run: faults, then calm, then a comparison |
//! | `tests`, `*_tests` | the runs of `cargo test` and `cargo xtask stress sim --cluster` |

mod client;
mod clock;
mod cluster;
mod executor;
mod faults;
mod invariants;
mod network;
mod plan;
mod planted_tests;
mod process;
mod raft_runtime;
mod scenario;
mod scripted_tests;
mod slow;
mod storage;
mod tasks;
mod tests;
mod timers;
mod workloads;

pub(crate) use executor::{is_running, process};
pub(crate) use invariants::{observe_append, observe_apply};
pub(crate) use network::Channel;
pub(crate) use process::environment;
pub(crate) use raft_runtime::RaftRuntime;
pub(crate) use storage::{delay_writes, move_tree, shares_every_value, store_latency};
pub(crate) use tasks::{JoinHandle, spawn, spawn_blocking};
pub(crate) use timers::{interval, now, sleep, timeout, timeout_at};
