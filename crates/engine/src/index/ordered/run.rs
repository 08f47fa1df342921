//! Sorted runs, and the write buffer. The parent module explains records and blocks.
//!
//! | file | contents |
//! | --- | --- |
//! | [`front_coding`], [`pointer`](mod@pointer) | the two parts of a record |
//! | [`sorted_run`], [`builder`], [`checkpoint`] | a run, its construction, and its form in a file |
//! | [`separators`], [`seek`] | find the block of a key, and then its record |
//! | [`unverified`] | seeks in a run of a checkpoint, and verifies only the parts in use |
//! | [`long_keys`] | reads the keys that a run has cut |
//! | [`stretches`] | remembers the records that readers pass at once |
//! | [`buffer`] | the newest records |
//! | [`sources`] | one interface to the buffer and the runs |

mod buffer;
mod builder;
mod checkpoint;
mod front_coding;
mod long_keys;
mod pointer;
mod seek;
mod separators;
mod sort;
mod sorted_run;
mod sources;
mod stretches;
mod unverified;

pub(crate) use buffer::{BufferSize, WriteBuffer};
pub(crate) use builder::{Record, RunBuilder, build_unsorted};
pub(crate) use front_coding::{KEY_BYTES_MAX as LONG_KEY_BYTES, KeyDecoder, is_long, key_word, shared};
pub(crate) use long_keys::{Keys, Missing, SpaceKeys};
pub(crate) use pointer::KeyChange;
pub(crate) use seek::{Approach, Bounds, Target};
pub(crate) use sort::sort_positions;
pub(crate) use sorted_run::Run;
pub(crate) use sources::{List, Source, Sources};
