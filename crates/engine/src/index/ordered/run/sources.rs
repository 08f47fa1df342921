//! One interface to the sorted records of the write buffer and of the runs.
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

const POINTERS_AHEAD: usize = 16;

/// Runs, newest first.
pub(crate) type List = Vec<Arc<Run>>;

/// A snapshot of the buffer and the runs. The buffer has the number 0.
#[derive(Debug)]
pub(crate) struct Sources {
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

    /// The runs with their numbers.
    #[inline]
    pub(crate) fn numbered_runs(&self) -> impl Iterator<Item = (usize, &Arc<Run>)> {
        (1..).zip(self.runs.iter())
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Source<'a> {
    Buffer(&'a WriteBuffer),
    Run(&'a Run),
}

/// Prefetches a later entry pointer. Several runs take turns, so the processor does not foresee their reads.
#[cfg_attr(optimized, inline(always))]
fn prefetch_pointer(run: &Run, record: usize) {
    if let Some(pointer) = run.pointers.get(record + POINTERS_AHEAD) {
        prefetch(pointer);
    }
}

impl Source<'_> {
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
            Self::Run(run) if decoder.is_followed_by(record) => {
                prefetch_pointer(run, record);
                decoder.step(&run.keys)
            }
            _ => decoder.compare_after(|decoder| self.decode(record, decoder)),
        }
    }

    /// See [`Run::gone_around`].
    pub(crate) fn gone_around(self, record: usize, keys: &dyn Keys) -> Option<Range<usize>> {
        match self {
            Self::Buffer(_) => None,
            Self::Run(run) => run.gone_around(record, keys),
        }
    }

    /// See [`Run::long_key`].
    pub(crate) fn long_key(self, record: usize, keys: &dyn Keys) -> Result<Vec<u8>, Missing> {
        match self {
            Self::Buffer(buffer) => Ok(buffer.key_at(record).to_vec()),
            Self::Run(run) => run.long_key(record, keys),
        }
    }
}
