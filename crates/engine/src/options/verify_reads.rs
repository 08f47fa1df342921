//! `VerifyReads`, and the cell in which an open store keeps it.

use std::fmt;
use std::sync::atomic::{AtomicU8, Ordering};

/// When the checksums of values are verified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VerifyReads {
    /// At the first read of a value since the store was opened.
    #[default]
    FirstTouch,
    /// At every read.
    Always,
    /// Never. A flipped bit in a value goes unnoticed.
    Never,
}

/// A [`VerifyReads`] that a server can raise in a store that is open already. A clone is independent.
pub(crate) struct ReadPolicy(AtomicU8);

// Relaxed throughout: the policy protects no other memory, and a server raises it before it starts its threads.
impl ReadPolicy {
    pub(super) fn new(policy: VerifyReads) -> Self {
        Self(AtomicU8::new(policy as u8))
    }

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn get(&self) -> VerifyReads {
        let policy = self.0.load(Ordering::Relaxed);
        if policy == VerifyReads::FirstTouch as u8 {
            return VerifyReads::FirstTouch;
        }
        // The compiler then merges the caller's test with this one. A `match` costs each get seven instructions.
        std::hint::cold_path();
        if policy == VerifyReads::Never as u8 { VerifyReads::Never } else { VerifyReads::Always }
    }

    pub(crate) fn raise_to_always(&self) {
        self.0.store(VerifyReads::Always as u8, Ordering::Relaxed);
    }
}

impl Clone for ReadPolicy {
    fn clone(&self) -> Self {
        Self::new(self.get())
    }
}

impl fmt::Debug for ReadPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}
