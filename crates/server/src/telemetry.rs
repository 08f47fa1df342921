//! Telemetry of a server: durations of calls, refusals, and events for operators.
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
//! | `backup` | the state of a continuous backup |
//! | `exposition` | the text format of Prometheus |
//! | `counters` | combines all of the above, and counts open change streams |
//!
//! Lock-free histograms count the calls. The server reads the figures of the store and of the backend at the
//! moment of a scrape.

mod backup;
mod calls;
mod counters;
mod durations;
mod events;
mod exposition;
mod process;
mod recent;
mod refusals;
mod warnings;

pub use backup::{BackupMonitor, BackupState};
pub(crate) use calls::{CALLS, CallKind, Timer, name_of};
pub(crate) use counters::OpenGuard;
pub use counters::Telemetry;
pub use durations::{Counted, Durations};
pub use events::{Event, Events, Severity};
pub use exposition::{Exposition, Family};
pub(crate) use process::Process;
pub(crate) use recent::CallRate;
pub(crate) use refusals::{Reason, Refusals};
pub use warnings::Warnings;
