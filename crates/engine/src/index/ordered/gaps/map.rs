//! A bounded set of *gaps*: key ranges without a live key, which scans jump over.
//!
//! A gap includes its start and excludes its end. Scans insert gaps, and writes cut them:
//!
//! ```text
//! insert b..d, insert f..h    b..d  f..h
//! insert c..f                 b..h            gaps that overlap or touch are joined
//! cut e                       b..e  e\0..h    "e\0" is the first key after "e"
//! ```
//!
//! If there are too many gaps, the map forgets those with the fewest dead keys, because they save the least.
//!
//! Invariant: no two gaps overlap or touch.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use super::{PIECE_KEYS, successor};
use crate::index::ordered::merge::Direction;
use crate::index::version::View;

/// The largest number of gaps. Beyond it, the gaps with few dead keys are forgotten.
pub(super) const GAPS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct GapMap {
    /// The gaps, by their first key.
    gaps: BTreeMap<Vec<u8>, Gap>,
    /// The smallest number of dead keys for a new gap. It is set whenever the map has to forget gaps.
    dead_min: usize,
}

#[derive(Clone, Debug)]
struct Gap {
    /// The exclusive upper bound.
    end: Vec<u8>,
    /// About how many dead keys scans have met in the gap.
    dead: usize,
    /// The latest view at which a part of the gap was found.
    since: View,
}

impl GapMap {
    pub(super) fn len(&self) -> usize {
        self.gaps.len()
    }

    /// If a gap lies directly ahead of a scan at `position`, returns the far end of the gap and its `since`
    /// view. A position lies just before the key that names it.
    pub(super) fn ahead(&self, position: &[u8], direction: Direction) -> Option<(&[u8], View)> {
        match direction {
            Direction::Forward => {
                let (_, gap) = self.last_gap_starting_by(Bound::Included(position))?;
                (*position < *gap.end).then_some((&gap.end[..], gap.since))
            }
            Direction::Backward => {
                let (start, gap) = self.last_gap_starting_by(Bound::Excluded(position))?;
                (*position <= *gap.end).then_some((&start[..], gap.since))
            }
        }
    }

    /// Whether [`Self::insert`] is worthwhile: the keys extend a gap, or enough of them are dead.
    pub(super) fn accepts(&self, keys: &Range<Vec<u8>>, dead: usize) -> bool {
        if keys.is_empty() {
            return false;
        }
        if let Some((start, gap)) = self.last_gap_starting_by(Bound::Included(&keys.end))
            && gap.end >= keys.start
        {
            // The keys overlap or touch this gap. They add something only if they reach beyond it.
            return keys.start < *start || gap.end < keys.end;
        }
        dead >= self.dead_min
    }

    /// Adds a gap, and joins it with the gaps that it overlaps or touches. Calls `on_added` with each part of
    /// `keys` that no gap covered before.
    pub(super) fn insert(
        &mut self,
        keys: Range<Vec<u8>>,
        dead: usize,
        since: View,
        mut on_added: impl FnMut(Range<Vec<u8>>),
    ) {
        let mut joined = Gap { end: keys.end.clone(), dead, since };
        // Absorb the old gaps from right to left. `remaining` is the part of the keys to the left of the last
        // absorbed gap.
        let mut remaining = keys;
        while let Some((old_start, old)) = self.last_gap_starting_by(Bound::Included(&remaining.end))
            && old.end >= remaining.start
        {
            let old_start = old_start.clone();
            let old = self.gaps.remove(&old_start).expect("it was just found");
            joined.dead += old.dead;
            joined.since = joined.since.max(old.since);
            if old.end < remaining.end {
                on_added(old.end..remaining.end);
            } else {
                joined.end = joined.end.max(old.end);
            }
            remaining.end = old_start;
        }
        if !remaining.is_empty() {
            on_added(remaining.clone());
        }
        // If the last absorbed gap began before the keys, `remaining.end` is its start, and the smaller
        // bound.
        let start = remaining.start.min(remaining.end);
        self.gaps.insert(start, joined);
        self.forget_short_gaps();
    }

    /// Takes a key out of its gap, which leaves up to two gaps.
    pub(super) fn cut(&mut self, key: &[u8]) {
        let Some((start, gap)) = self.last_gap_starting_by(Bound::Included(key)) else { return };
        if *gap.end <= *key {
            return;
        }
        let start = start.clone();
        let mut gap = self.gaps.remove(&start).expect("it was just found");
        // The positions of the dead keys are unknown, so each part is credited with half of them.
        gap.dead /= 2;
        if *start < *key {
            self.gaps.insert(start, Gap { end: key.to_vec(), ..gap });
        }
        let after = successor(key);
        if after < gap.end {
            self.gaps.insert(after, gap);
        }
        self.forget_short_gaps();
    }

    /// The last gap whose start lies within an upper bound, with that start.
    fn last_gap_starting_by(&self, upper: Bound<&[u8]>) -> Option<(&Vec<u8>, &Gap)> {
        self.gaps.range::<[u8], _>((Bound::Unbounded, upper)).next_back()
    }

    /// If there are too many gaps, forgets the gaps with the fewest dead keys.
    fn forget_short_gaps(&mut self) {
        if self.gaps.len() <= GAPS_MAX {
            return;
        }
        // Raise the threshold until a quarter of the map is free, so that these passes stay rare.
        let mut dead_min = 1;
        while self.gaps.len() > GAPS_MAX * 3 / 4 {
            dead_min *= 2;
            self.gaps.retain(|_, gap| gap.dead >= dead_min);
        }
        // A scan records a long gap in pieces of `PIECE_KEYS` keys, and the first piece must still get in.
        self.dead_min = dead_min.min(PIECE_KEYS);
    }
}
