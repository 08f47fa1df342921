//! Tests of the gaps, the cached key ranges without a live key: against a model, and at their limits.

use pentad_testkit::Random;

use super::map::GAPS_MAX;
use super::{Direction, Gaps, Sought, successor};
use crate::index::version::View;
use crate::numbers::{LogOffset, Sequence, Timestamp};

/// The model has the one-byte keys below this number.
const KEYS: u8 = 40;

/// The view of the commit with this number.
fn view(commit: u64) -> View {
    View { sequence: Sequence(commit), tail: LogOffset(commit), time: Timestamp(commit) }
}

fn byte_below(random: &mut Random, end: u64) -> u8 {
    u8::try_from(random.below(end)).unwrap()
}

/// Shared gaps, and a model of them.
struct GapsAndModel {
    gaps: Gaps,
    /// For each key, the commit since which it is known to be dead.
    dead_since: [Option<u64>; KEYS as usize],
}

impl GapsAndModel {
    /// Records a gap of up to eight keys at the commit `now`, or writes a key.
    fn change_at_random(&mut self, random: &mut Random, now: u64) {
        let start = byte_below(random, KEYS.into());
        let is_write = random.below(2) == 0;
        if is_write {
            self.gaps.cut([&[start][..]].into_iter());
            self.dead_since[usize::from(start)] = None;
            return;
        }
        let end = (start + byte_below(random, 9)).min(KEYS);
        // One scan in four finds that its range has changed meanwhile. Its gap must not be recorded.
        let is_unchanged = random.below(4) > 0;
        self.gaps.record_shared(vec![start]..vec![end], 1, view(now), |_| is_unchanged);
        if is_unchanged {
            for since in &mut self.dead_since[usize::from(start)..usize::from(end)] {
                *since = since.or(Some(now));
            }
        }
    }

    /// Checks the gap around each key, as the view of the commit `at` sees it.
    fn check(&self, at: u64, now: u64) {
        let is_dead = |key: u8| self.dead_since[usize::from(key)].is_some_and(|since| since <= at);
        for key in 0..KEYS {
            // One scan stands just before the key and goes forward. The other stands just after it and goes
            // backward.
            let end = self.gaps.skip(&[key], Direction::Forward, &view(at), Sought::Rows);
            let start = self.gaps.skip(&[key, 0], Direction::Backward, &view(at), Sought::Rows);
            assert_eq!(start.is_some(), end.is_some());
            if let Some((start, end)) = start.zip(end) {
                let is_inside = |key: u8| start[..] <= [key][..] && [key][..] < end[..];
                assert!(is_inside(key));
                let mut inside = (0..KEYS).filter(|other| is_inside(*other));
                assert!(inside.all(is_dead), "{start:?} to {end:?} at {at}");
            } else {
                // Only an old view may miss a gap, because the additions after it may be forgotten.
                let is_old_view = at < now - 1;
                assert!(!is_dead(key) || is_old_view, "key {key} at {at}");
            }
        }
    }
}

#[test]
fn gaps_grow_together_and_are_cut_like_a_set_of_keys() {
    let mut random = Random::new(11);
    for _ in 0..30 {
        let mut model = GapsAndModel { gaps: Gaps::default(), dead_since: [None; KEYS as usize] };
        for now in 1..200 {
            model.change_at_random(&mut random, now);
            for at in [now, now - 1, random.below(now)] {
                model.check(at, now);
            }
        }
    }
}

#[test]
fn the_longest_gaps_stay_if_there_are_too_many() {
    // One gap has 5,000 dead keys. Then come far too many gaps of one to five dead keys.
    let gaps = Gaps::default();
    gaps.record_shared(b"long".to_vec()..b"longer".to_vec(), 5000, view(1), |_| true);
    for number in 0..5 * GAPS_MAX {
        let start = number.to_be_bytes();
        let dead_keys = 1 + number % 5;
        gaps.record_shared(start.to_vec()..successor(&start), dead_keys, view(1), |_| true);
        assert!(gaps.state().shared.map.len() <= GAPS_MAX);
    }

    // The long gap still covers a key inside it, until that key is written.
    let skip = || gaps.skip(b"longe", Direction::Forward, &view(1), Sought::Rows);
    assert!(skip().is_some());
    gaps.cut((0..5 * GAPS_MAX).map(|_| &b"longe"[..]));
    assert!(skip().is_none());
}

/// However many views are open, each keeps its private gaps. Without them, each of its scans would pass all
/// keys that were written after the view.
#[test]
fn every_open_view_keeps_its_gaps() {
    /// The views of the commits up to this one stay open. The later views are closed at once.
    const LAST_OPEN: u64 = 100;
    let gaps = Gaps::default();
    for commit in 1..=1000 {
        gaps.record_private(b"a".to_vec()..b"z".to_vec(), 5000, view(commit));
        gaps.sweep_if_due(|sequence| sequence.0 <= LAST_OPEN);
    }

    for open in 1..=LAST_OPEN {
        assert!(gaps.skip(b"a", Direction::Forward, &view(open), Sought::Rows).is_some());
    }
    // A sweep is due at a little over twice the number of open views.
    assert!(gaps.state().private.len() < 250, "closed views lose theirs");
}
