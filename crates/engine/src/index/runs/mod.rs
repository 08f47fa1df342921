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

mod assembly;
mod build;
mod cell;
mod contest;
mod cursor;
mod deleted_pieces;
mod divide;
mod flat;
mod image;
mod keys;
mod list;
mod merge;
mod parting;
mod relocate;
mod run;
mod seek;
mod shape;
mod stem;
#[cfg(test)]
mod tests;
mod weave;
mod window;

pub(crate) use build::RunBuilder;
pub(crate) use cell::Mark;
pub(crate) use contest::Direction;
#[cfg(test)]
pub(crate) use cursor::Row;
pub(crate) use cursor::{Again, Cursor, Filled, Stale};
pub(crate) use image::RunShape;
#[cfg(test)]
pub(crate) use keys::KeepAll;
pub(crate) use keys::{Keep, Keys, Missing, Sight};
#[cfg(test)]
pub(crate) use list::Size;
pub(crate) use list::{Effort, List, Present, Runs};
pub(crate) use run::Run;
pub(crate) use stem::shared;
