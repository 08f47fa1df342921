//! The writes of clients.
//!
//! | file | contents |
//! | --- | --- |
//! | `check` | refuses invalid writes |
//! | `turns`, `timers` | lets a transaction that has lost a conflict commit next |
//! | `waiting_room` | bounds the writes that wait for an exclusive transaction |
//! | `admission` | bounds the writes in progress, and refuses an overload early |
//! | `long` | recognises the writes that must leave the workers |
//! | `request_ids` | ids for the writes that a server repeats itself |
//! | `writer` | commits writes to a keyspace; a cluster proposes them instead |
//! | `batch`, `uploads` | converts a write for that, and keeps its long values |

mod admission;
mod batch;
mod check;
mod long;
mod request_ids;
mod timers;
mod turns;
mod uploads;
mod waiting_room;
mod writer;

pub use admission::{Admission, Admitted};
pub use check::{check_write, join_parts, unknown};
pub use long::is_long;
pub use request_ids::{OpenRequest, RequestIds};
pub use timers::{Timers, TokioTimers};
pub use turns::{IfHeldBack, Protection, Turns};
pub use waiting_room::{Seat, WaitingRoom};
pub(crate) use writer::Writer;
