//! Gaps: cached key ranges without a live key. Scans jump over them.
//!
//! Merges remove dead records from the current runs, but not after every delete. A consumer that repeatedly
//! takes and deletes the first job of a queue would walk over all jobs deleted since the last merge. So a
//! scan records such a range here after walking it once. A bit for each dead record would cost a seek with
//! every delete, and would not cover expired keys.
//!
//! Invariants:
//! - no key in a gap is live at the view of the gap or a later view, and no key in it was written after that
//!   view;
//! - a write into a gap splits the gap before the write is published;
//! - a gap is recorded under the lock, and only if no record entered its range since the scan read the runs.
//!
//! Gaps are only a cache, so they may be forgotten at any time.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::env::sync::atomic::{AtomicBool, Ordering};
use crate::env::sync::{Mutex, MutexGuard};
use crate::index::version::View;
use crate::planted::{NewerBug, planted};

/// The largest number of gaps. Beyond it, the gaps with few dead keys are forgotten.
const GAPS_MAX: usize = 1024;

/// The known gaps of one ordered index.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    held: Mutex<Held>,
    /// Lets readers skip the lock if there are no gaps.
    are_known: AtomicBool,
}

#[derive(Debug, Default)]
struct Held {
    /// The gaps, by their first key.
    gaps: BTreeMap<Vec<u8>, Gap>,
    /// The smallest number of dead keys for a new gap.
    dead_min: usize,
}

#[derive(Clone, Debug)]
struct Gap {
    /// The exclusive upper bound.
    end: Vec<u8>,
    /// About how many dead keys scans have met in it.
    dead: usize,
    /// The view at which its keys were found dead.
    since: View,
}

impl Gaps {
    /// The start and the exclusive end of the gap that contains `key`, if that gap is valid for `view`.
    pub(super) fn around(&self, key: &[u8], view: &View) -> Option<(Vec<u8>, Vec<u8>)> {
        // A stale "none" is harmless: the reader only walks over the gap.
        if !self.are_known.load(Ordering::Relaxed) {
            return None;
        }
        let held = self.held();
        let (start, gap) = held.last_until(key)?;
        let is_known = view.is_at_or_above(&gap.since) || planted(NewerBug::GapHidesOlder);
        (*gap.end > *key && is_known).then(|| (start.clone(), gap.end.clone()))
    }

    /// Records that no key in `start..end` is live at the view `since`. The scan met `dead` keys there.
    /// `is_sound` is called under the lock, and must confirm that no record entered the range since the scan.
    pub(crate) fn record_gap(
        &self,
        (start, end): (&[u8], &[u8]),
        dead: usize,
        since: View,
        is_sound: impl FnOnce() -> bool,
    ) {
        if start >= end {
            return;
        }
        let mut held = self.held();
        if !is_sound() {
            return;
        }
        let (mut start, mut gap) = (start.to_vec(), Gap { end: end.to_vec(), dead, since });
        // Join it with the gaps that it overlaps or touches.
        while let Some((first, other)) = held.last_until(&gap.end)
            && other.end >= start
        {
            let first = first.clone();
            if let Some(other) = held.gaps.remove(&first) {
                start = start.min(first);
                gap = Gap {
                    end: gap.end.max(other.end),
                    dead: gap.dead + other.dead,
                    since: gap.since.max(other.since),
                };
            }
        }
        if gap.dead >= held.dead_min {
            held.gaps.insert(start, gap);
        }
        held.forget_short_ones();
        self.are_known.store(!held.gaps.is_empty(), Ordering::Relaxed);
    }

    /// Splits the gaps at written keys. Call this after the runs have the keys, and before they are
    /// published.
    pub(crate) fn cut<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        let mut held = self.held();
        if held.gaps.is_empty() || planted(NewerBug::GapOutlivesPut) {
            return;
        }
        for key in keys {
            let Some((start, gap)) = held.last_until(key) else { continue };
            if *gap.end <= *key {
                continue;
            }
            let (start, gap) = (start.clone(), Gap { dead: gap.dead / 2, ..gap.clone() });
            held.gaps.remove(&start);
            let successor = [key, b"\0"].concat();
            if successor < gap.end {
                held.gaps.insert(successor, gap.clone());
            }
            if *start < *key {
                held.gaps.insert(start, Gap { end: key.to_vec(), ..gap });
            }
        }
        held.forget_short_ones();
        self.are_known.store(!held.gaps.is_empty(), Ordering::Relaxed);
    }

    /// Forgets all gaps.
    pub(crate) fn clear(&self) {
        *self.held() = Held::default();
        self.are_known.store(false, Ordering::Relaxed);
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().expect("no thread panicked while changing the gaps")
    }
}

impl Held {
    /// The last gap that begins at or before `key`.
    fn last_until(&self, key: &[u8]) -> Option<(&Vec<u8>, &Gap)> {
        self.gaps.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
    }

    fn forget_short_ones(&mut self) {
        while self.gaps.len() > GAPS_MAX {
            self.dead_min = (self.dead_min * 2).max(2);
            self.gaps.retain(|_, gap| gap.dead >= self.dead_min);
        }
    }
}

#[cfg(all(test, loom))]
mod loom_tests;

#[cfg(all(test, not(loom)))]
mod tests {
    use super::{GAPS_MAX, Gaps};
    use crate::index::version::View;
    use crate::numbers::{LogOffset, Sequence, Timestamp};

    fn view(number: u64) -> View {
        View { sequence: Sequence(number), tail: LogOffset(number), time: Timestamp(number) }
    }

    /// The model is a set of the one-byte keys that are known to be dead.
    #[test]
    fn gaps_grow_together_and_are_cut_like_a_set_of_keys() {
        let mut random = pentad_testkit::Random::new(11);
        let mut roll = |end| u8::try_from(random.below(end)).unwrap();
        for _ in 0..200 {
            let gaps = Gaps::default();
            let mut dead = [false; 40];
            for now in 1..60 {
                let (start, length) = (roll(40), roll(9));
                if roll(3) > 0 {
                    let end = (start + length).min(40);
                    let is_sound = roll(4) > 0;
                    gaps.record_gap((&[start], &[end]), 1, view(now), || is_sound);
                    dead[usize::from(start)..usize::from(end)].iter_mut().for_each(|dead| *dead |= is_sound);
                } else {
                    gaps.cut([start, end_of(start)].iter().map(std::slice::from_ref));
                    dead[usize::from(start)] = false;
                    dead[usize::from(end_of(start))] = false;
                }
                for key in 0..40 {
                    let around = gaps.around(&[key], &view(now));
                    assert_eq!(around.is_some(), dead[usize::from(key)], "key {key}");
                    if let Some((start, end)) = around {
                        assert!(
                            start[..] <= [key][..] && end[..] > [key][..],
                            "{start:?} to {end:?} is around {key}"
                        );
                        // Check whole keys only; this test has no keys between them.
                        let inside =
                            (0..40_u8).filter(|other| start[..] <= [*other][..] && end[..] > [*other][..]);
                        assert!({ inside }.all(|other| dead[usize::from(other)]));
                    }
                    assert_eq!(gaps.around(&[key], &view(0)), None, "an older view cannot use the gap");
                }
            }
        }
    }

    #[test]
    fn the_longest_gaps_stay_if_there_are_too_many() {
        let gaps = Gaps::default();
        gaps.record_gap((b"long", b"longer"), 5000, view(1), || true);
        for number in 0..5 * GAPS_MAX {
            let start = number.to_be_bytes();
            gaps.record_gap((&start, &[&start[..], b"\0"].concat()), 1 + number % 5, view(1), || true);
            assert!(gaps.held().gaps.len() <= GAPS_MAX);
        }
        assert!(gaps.around(b"longe", &view(1)).is_some());
        gaps.cut((0..5 * GAPS_MAX).map(|_| &b"longe"[..]));
        assert!(gaps.around(b"longe", &view(1)).is_none());
    }

    fn end_of(start: u8) -> u8 {
        (start + 3).min(39)
    }
}
