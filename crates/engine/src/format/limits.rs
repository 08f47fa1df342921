//! The public limits on keys, values and batches, and the alignment of values.
//!
//! Invariant: every length within these limits fits its field in an entry, so the encoders cannot fail.

pub use pentad_core::limits::KEY_BYTES_MAX;

/// Longest value outside a stream, in bytes.
pub const VALUE_BYTES_MAX: u64 = pentad_core::limits::VALUE_BYTES_MAX as u64;

/// Most operations in one commit of a store that is not [shared](crate::Options::shared).
pub const COMMIT_OPERATIONS_MAX: usize = 1 << 24;

/// Most operations in a batch that every store accepts, also a shared one and a replica.
pub const BATCH_OPERATIONS_MAX: usize = 1_048_576;

/// Most bytes (keys and values) in one batch.
pub const BATCH_BYTES_MAX: u64 = 1 << 30;

/// The alignment of values in the log. Fixed when the store is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Alignment {
    /// Multiples of 8 bytes.
    #[default]
    Compact,
    /// Multiples of 64 bytes, so that a value can be read as a typed slice. Costs up to 56 bytes more per
    /// entry.
    CacheLine,
}

impl Alignment {
    /// The alignment in bytes.
    #[inline]
    pub fn bytes(self) -> u64 {
        match self {
            Self::Compact => 8,
            Self::CacheLine => 64,
        }
    }
}
