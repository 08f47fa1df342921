//! One interface to the sorted records of the write buffer and of the runs, so that cursors and merges treat
//! both alike.
//!
//! A reader holds a snapshot, the [`Sources`], and names each source by its number. Within a source, it names
//! a record by its position in key order.
//!
//! The buffer has whole keys. A run has only their stored parts.
//!
//! Invariant: a source with a lower number has newer versions.

use std::ops::Range;
use std::sync::Arc;

use super::buffer::WriteBuffer;
use super::front_coding::KeyDecoder;
use super::long_keys::{Keys, Missing};
use super::pointer::{EntryPointer, versions};
use super::sorted_run::Run;
use crate::env::prefetch;
use crate::index::version::VersionKind;

/// Decoding a key prefetches the entry pointer this many records ahead.
const POINTERS_AHEAD: usize = 16;

/// Runs, newest first.
pub(crate) type List = Vec<Arc<Run>>;

/// A snapshot of the buffer and the runs. The buffer has the number 0.
#[derive(Debug)]
pub(crate) struct Sources {
    /// `None` if the reader needs no buffered record. The number 0 is then unused.
    pub(crate) buffer: Option<Arc<WriteBuffer>>,
    pub(crate) runs: Arc<List>,
}

impl Sources {
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn get(&self, number: usize) -> Source<'_> {
        match &self.buffer {
            Some(buffer) if number == 0 => Source::Buffer(buffer),
            _ => Source::Run(&self.runs[number - 1]),
        }
    }

    #[inline]
    pub(crate) fn numbered_runs(&self) -> impl Iterator<Item = (usize, &Arc<Run>)> {
        (1..).zip(self.runs.iter())
    }
}

/// A sequence of records in key order.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source<'a> {
    Buffer(&'a WriteBuffer),
    Run(&'a Run),
}

/// Prefetches a later entry pointer. In a merge several runs take turns, so the processor does not foresee
/// their reads.
#[cfg_attr(optimized, inline(always))]
fn prefetch_pointer(run: &Run, record: usize) {
    if let Some(pointer) = run.pointers.get(record + POINTERS_AHEAD) {
        prefetch(pointer);
    }
}

impl Source<'_> {
    /// The address and the flags of a record.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn pointer(self, record: usize) -> EntryPointer {
        match self {
            Self::Buffer(buffer) => buffer.pointer(record),
            Self::Run(run) => run.pointer(record),
        }
    }

    #[inline]
    pub(crate) fn kind(self, record: usize) -> VersionKind {
        match self {
            Self::Buffer(buffer) => buffer.kind_at(record),
            Self::Run(run) => run.kind(record),
        }
    }

    /// The records in `within` that have the key of `record`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn versions(self, record: usize, within: &Range<usize>) -> Range<usize> {
        match self {
            Self::Buffer(buffer) => versions(record, within, |record| buffer.pointer(record)),
            Self::Run(run) => run.versions(record, within),
        }
    }

    /// Puts the stored part of a key into a decoder that serves only this source.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn decode(self, record: usize, decoder: &mut KeyDecoder) {
        match self {
            Self::Buffer(buffer) => decoder.set(buffer.key_at(record)),
            Self::Run(run) => {
                prefetch_pointer(run, record);
                decoder.decode(&run.keys, record);
            }
        }
    }

    /// Decodes a key, and returns the number of bytes that it shares with the previous key of the decoder.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn decode_and_compare(self, record: usize, decoder: &mut KeyDecoder) -> usize {
        match self {
            // Front coding has stored that number, if the record directly follows the decoder's key in its
            // block.
            Self::Run(run) if decoder.is_followed_by(record) => {
                prefetch_pointer(run, record);
                decoder.step(&run.keys)
            }
            _ => decoder.compare_after(|decoder| self.decode(record, decoder)),
        }
    }

    /// The adjacent long keys around a record whose entries compaction has removed. Returns `None` if the
    /// record does not have such a key.
    pub(crate) fn gone_around(self, record: usize, keys: &dyn Keys) -> Option<Range<usize>> {
        match self {
            Self::Buffer(_) => None,
            Self::Run(run) => run.gone_around(record, keys),
        }
    }

    /// The whole key of a record. A run must read it from the log, which can fail.
    pub(crate) fn long_key(self, record: usize, keys: &dyn Keys) -> Result<Vec<u8>, Missing> {
        match self {
            Self::Buffer(buffer) => Ok(buffer.key_at(record).to_vec()),
            Self::Run(run) => run.long_key(record, keys),
        }
    }
}
