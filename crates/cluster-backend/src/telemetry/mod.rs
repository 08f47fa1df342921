//! Telemetry of a node: durations of calls, elections, and events for operators.
//!
//! | file | contents |
//! | --- | --- |
//! | `durations` | a lock-free histogram of durations |
//! | `calls` | durations and failures of client calls by kind |
//! | `open` | the number of open connections and change streams |
//! | `refusals` | refused clients and connections, by reason |
//! | `events` | the newest events; each is logged once |
//! | `recent` | rates and percentiles of the last minute |
//! | `process` | memory, processor time and open files of the process |
//! | `record` | combines all of the above |

mod calls;
mod durations;
mod events;
mod open;
mod process;
mod recent;
mod record;
mod refusals;

pub(crate) use calls::{CALLS, Timer};
pub(crate) use durations::{Counted, Durations};
pub(crate) use events::{Event, Severity};
pub(crate) use open::OpenOne;
pub(crate) use process::Process;
pub(crate) use recent::CallRate;
pub(crate) use record::Telemetry;
pub(crate) use refusals::{Reason, Refusals};
