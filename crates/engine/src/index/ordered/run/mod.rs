//! One sorted run. The parent module explains records, blocks and fences.
//!
//! | file | contents |
//! | --- | --- |
//! | [`partial_key`], [`pointer`](mod@pointer) | the two words of a record |
//! | [`sorted_run`] | the arrays of a run |
//! | [`key_source`] | reads whole keys from the log |
//! | [`seek`] | finds a key, and relocates a record |
//! | [`writer`], [`builder`] | write a run from partial keys, or from whole keys |
//! | [`checkpoint`] | a run in a file |

mod builder;
mod checkpoint;
mod key_source;
mod partial_key;
mod pointer;
mod seek;
mod sorted_run;
mod writer;

pub(crate) use builder::{RunBuilder, build};
pub(crate) use checkpoint::RunLayout;
#[cfg(test)]
pub(crate) use key_source::Tuning;
pub(crate) use key_source::{Keys, Missing, SpaceKeys};
pub(crate) use partial_key::{PartialKey, Realigner, shared};
pub(crate) use pointer::{EntryPointer, RecordKind};
pub(crate) use seek::{Certainty, SeekReader, partition};
pub(crate) use sorted_run::{BLOCK, Run};
pub(crate) use writer::{RunWriter, Separator};
