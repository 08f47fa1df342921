//! The vectors of a group, which the next group uses again. So a steady stream of commits allocates none.
//!
//! Invariant: between two groups they are empty, so they borrow from no batch.

use crate::index::Change;
use crate::write::encode::Encoded;
use crate::write::item::Item;
use crate::write::step::Step;

/// The next group finds the vectors of a group with up to this many entries.
const BUSY_ENTRIES_MAX: usize = 16 << 10;
/// An idle store keeps the vectors for at most this many entries.
const IDLE_ENTRIES_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct GroupBuffers {
    pub(super) steps: Vec<Step<'static>>,
    /// One vector for each commit.
    pub(super) items: Vec<Vec<Item<'static>>>,
    pub(super) changes: Vec<Change<'static>>,
    pub(super) encoded: Encoded,
}

impl GroupBuffers {
    /// Takes the vectors of a finished group back.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn keep_items(&mut self, steps: &mut [Step<'_>]) {
        let mut capacity = 0;
        for step in steps {
            if let Step::Commit(plan) = step {
                capacity += plan.items.capacity();
                if capacity <= BUSY_ENTRIES_MAX && plan.items.capacity() > 0 {
                    self.items.push(emptied(std::mem::take(&mut plan.items)));
                }
            }
        }
        if self.changes.capacity().max(self.items.len()) > BUSY_ENTRIES_MAX {
            *self = Self::default();
        }
    }

    pub(super) fn keep_steps(&mut self, steps: Vec<Step<'_>>) {
        if steps.capacity() <= BUSY_ENTRIES_MAX {
            self.steps = emptied(steps);
        }
    }

    /// Frees the vectors that large groups have left.
    pub(crate) fn trim(&mut self) {
        let items: usize = self.items.iter().map(Vec::capacity).sum();
        if items.max(self.steps.capacity()).max(self.changes.capacity()) > IDLE_ENTRIES_MAX {
            *self = Self::default();
        }
    }
}

/// The memory of a vector, for elements with another lifetime. The standard library collects in place if the layouts
/// are equal.
#[cfg_attr(optimized, inline(always))]
pub(in crate::write) fn emptied<T, U>(mut vector: Vec<T>) -> Vec<U> {
    vector.clear();
    vector.into_iter().map(|_| unreachable!("the vector is empty")).collect()
}
