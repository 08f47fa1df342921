//! Telemetry of a node: durations of calls, elections, and events for operators.
//!
//! | file | contents |
//! | --- | --- |
//! | `durations` | a lock-free histogram of durations |
//! | `calls` | durations and failures of client calls by kind |
//! | `warnings` | logs a lasting problem once |
//! | `refusals` | refused clients and connections, by reason |
//! | `events` | the newest events; each is logged once |
//! | `recent` | rates and percentiles of the last minute |
//! | `process` | memory, processor time and open files of the process |
//! | `counters` | combines all of the above, and counts open connections and change streams |

mod calls;
mod counters;
mod durations;
mod events;
mod process;
mod recent;
mod refusals;
mod warnings;

pub(crate) use calls::{CALLS, Timer};
pub(crate) use counters::OpenGuard;
pub(crate) use counters::Telemetry;
pub(crate) use durations::{Counted, Durations};
pub(crate) use events::{Event, Severity};
pub(crate) use process::Process;
pub(crate) use recent::CallRate;
pub(crate) use refusals::{Reason, Refusals};
pub(crate) use warnings::Warnings;
