//! Several processes on one store (F29). Locks and flags belong to descriptors, so two handles in one process
//! behave like two processes, except that no test can kill one.
#![cfg(unix)]
#![expect(clippy::disallowed_methods, reason = "these tests use real files, processes and time")]

mod fixture;
mod kills;
mod model;
mod paused;
mod readers;
mod unlisted;
mod versions;
mod writers;
