//! The record log: numbered records that are readable as soon as they are appended, with a callback when they
//! are on disk. Programs that replicate a store use it as their log.
//!
//! A *purge* removes the oldest records, and a *truncation* the newest. *Small records* have keys instead of
//! numbers, and survive both.
//!
//! A record log has its own directory, but the same segments, frames, catalog and recovery as a store
//! (`docs/format.md` §14). It does not interpret the records.
//!
//! [`handle`] is the public interface, and [`operation`] defines its calls. [`state`] applies a call to the
//! [`index`], where readers ([`read`]) see it at once, and adds it to the [`queue`]. One thread takes all
//! waiting calls, writes them ([`writer`]), syncs once, and runs their callbacks in order. So at most one
//! sync is under way, and all calls that arrive meanwhile share the next one.
//!
//! [`open`] and [`replay`] recover a log. [`share`] lets a store refer to synced records.
//!
//! Lock order: the writer before the queue. Callbacks run with neither lock held.
//!
//! Readers get the newest records from memory, and the others from the maps. A caller that may block can save
//! the two context switches: `append_later` leaves the thread asleep, and `write_now` drains the queue in its
//! place.
//!
//! A purge removes whole segments from the beginning of the log. It does so after the callbacks, and after
//! the small records in these segments have been rewritten and synced. The first failed write or sync stops
//! the log for good. So does a full disk, unless the log was opened with the option to wait for space.

mod handle;
mod index;
mod open;
mod operation;
mod queue;
mod read;
mod replay;
pub(crate) mod share;
mod state;
mod writer;

pub use handle::{Group, RecordLog};
pub use open::RecordLogOptions;
pub use operation::{RECORD_BYTES_MAX, SMALL_BYTES_MAX, SMALL_COUNT_MAX, SMALL_KEY_BYTES_MAX};
pub use state::RecordLogStats;
