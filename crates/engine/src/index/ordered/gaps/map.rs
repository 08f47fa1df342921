//! A bounded set of gaps, which join and split.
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
    /// The smallest number of dead keys for a new gap.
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

    /// The far end and the view of the gap that lies directly ahead of a scan at `position`.
    pub(super) fn ahead(&self, position: &[u8], direction: Direction) -> Option<(&[u8], View)> {
        match direction {
            Direction::Forward => {
                let (_, gap) = self.last_until(Bound::Included(position))?;
                (*position < *gap.end).then_some((&gap.end[..], gap.since))
            }
            Direction::Backward => {
                let (start, gap) = self.last_until(Bound::Excluded(position))?;
                (*position <= *gap.end).then_some((&start[..], gap.since))
            }
        }
    }

    /// Whether [`Self::insert`] is worthwhile: the keys extend a gap, or enough of them are dead.
    pub(super) fn accepts(&self, keys: &Range<Vec<u8>>, dead: usize) -> bool {
        match self.last_until(Bound::Included(&keys.end)) {
            _ if keys.is_empty() => false,
            Some((start, gap)) if gap.end >= keys.start => keys.start < *start || gap.end < keys.end,
            _ => dead >= self.dead_min,
        }
    }

    /// Adds a gap, and joins it with the gaps that it overlaps or touches. Calls `added` with each part of `keys` that
    /// no gap covered before.
    pub(super) fn insert(
        &mut self,
        keys: Range<Vec<u8>>,
        dead: usize,
        since: View,
        mut added: impl FnMut(Range<Vec<u8>>),
    ) {
        let mut gap = Gap { end: keys.end.clone(), dead, since };
        let mut rest = keys;
        while let Some((start, other)) = self.last_until(Bound::Included(&rest.end))
            && other.end >= rest.start
        {
            let start = start.clone();
            let other = self.gaps.remove(&start).expect("it was just found");
            gap.dead += other.dead;
            gap.since = gap.since.max(other.since);
            if other.end < rest.end {
                added(other.end..rest.end);
            } else {
                gap.end = gap.end.max(other.end);
            }
            rest.end = start;
        }
        if !rest.is_empty() {
            added(rest.clone());
        }
        self.gaps.insert(rest.start.min(rest.end), gap);
        self.forget_short_gaps();
    }

    /// Takes a key out of its gap.
    pub(super) fn cut(&mut self, key: &[u8]) {
        let Some((start, gap)) = self.last_until(Bound::Included(key)) else { return };
        if *gap.end <= *key {
            return;
        }
        let start = start.clone();
        let mut gap = self.gaps.remove(&start).expect("it was just found");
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

    /// The last gap that begins within an upper bound.
    fn last_until(&self, upper: Bound<&[u8]>) -> Option<(&Vec<u8>, &Gap)> {
        self.gaps.range::<[u8], _>((Bound::Unbounded, upper)).next_back()
    }

    /// If there are too many gaps, forgets the gaps with the fewest dead keys.
    fn forget_short_gaps(&mut self) {
        if self.gaps.len() <= GAPS_MAX {
            return;
        }
        // Making room for many gaps keeps these passes rare.
        let mut dead_min = 1;
        while self.gaps.len() > GAPS_MAX * 3 / 4 {
            dead_min *= 2;
            self.gaps.retain(|_, gap| gap.dead >= dead_min);
        }
        // The first piece of a long gap must still get in.
        self.dead_min = dead_min.min(PIECE_KEYS);
    }
}
