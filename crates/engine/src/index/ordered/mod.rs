//! Sorted runs: the keys of one space in order, each with the addresses of its versions, without the keys.
//!
//! A record is sixteen bytes: eight bytes of its key, and an address with flags. A [`Run`] is an immutable
//! array of records in key order, cut into blocks. A block stores the common prefix of its keys once, so that
//! the eight bytes distinguish neighbours. Only on a tie does the run read the key from the log, through
//! [`Keys`].
//!
//! [`Runs`] is a list of runs, newest first. A commit's records become a small run, and adjacent runs are
//! merged as they grow. The pushing thread merges small runs; a thread that calls [`Runs::maintain`] merges
//! large ones. The newest version of a key comes first, within a run and across the list, so ranking needs no
//! sequences. A merge may drop versions that no view can see, as [`Keep`] decides.
//!
//! Readers open a [`Cursor`] between two bounds, take no lock and never wait. The cursor returns addresses.
//! Readers fetch each entry from the log and check whether their view sees it.
//!
//! | file | |
//! | --- | --- |
//! | `window`, `stem`, `cell` | the parts of a record: bytes of the key, what is left out of them, address and flags |
//! | `run`, `seek`, `relocate` | a run, where a key stands in it, and the one change that it knows |
//! | `assembly`, `build` | runs made from keys |
//! | `merge` | the choice between the next two, and runs made from copied keys if the log is on the disk |
//! | `flat` | runs made from runs by sorting windows |
//! | `contest`, `weave` | the next key of several runs; runs made from runs where windows do not tell enough |
//! | `parting` | which versions a merge keeps for views of now, and which for older ones |
//! | `shape`, `list` | which runs are merged when; the list and its locks |
//! | `cursor` | reading |
//! | `image` | a run in a checkpoint |
//! | `divide` | how much lies between two bounds |

mod cursor;
mod estimate;
mod gaps;
mod list;
mod merge;
mod ordered_index;
mod run;
mod sort;
#[cfg(test)]
mod tests;
mod visibility_filter;
mod walk;

pub(crate) use cursor::{Cursor, Filled};
pub(crate) use list::List;
pub(crate) use merge::Direction;
pub(crate) use ordered_index::{Ordered, Toll, mark};
pub(crate) use run::{Keys, Mark, Run, RunBuilder, RunShape, SpaceKeys};
pub(crate) use sort::{Item, KeyPiece, Sorter, distribution, sort};
pub(crate) use visibility_filter::Drops;
pub(crate) use walk::{Seen, Visitor};
