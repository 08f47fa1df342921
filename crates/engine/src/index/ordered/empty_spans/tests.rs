//! Tests of the spans, the cached key ranges without a live key: against a model, and at their limits.

use pentad_testkit::Random;

use super::map::SPANS_MAX;
use super::{Direction, EmptySpans, Sought, successor};
use crate::index::version::View;
use crate::numbers::{LogOffset, Sequence, Timestamp};

/// The model has the one-byte keys below this number.
const KEYS: u8 = 40;

fn view(commit: u64) -> View {
    View { sequence: Sequence(commit), tail: LogOffset(commit), time: Timestamp(commit) }
}

fn byte_below(random: &mut Random, end: u64) -> u8 {
    u8::try_from(random.below(end)).unwrap()
}

/// Shared spans, and a model of them.
struct SpansAndModel {
    spans: EmptySpans,
    /// For each key, the commit since which it is known to be dead.
    dead_since: [Option<u64>; KEYS as usize],
}

impl SpansAndModel {
    /// Records a span of up to eight keys at the commit `now`, or writes a key.
    fn change_at_random(&mut self, random: &mut Random, now: u64) {
        let start = byte_below(random, KEYS.into());
        let is_write = random.below(2) == 0;
        if is_write {
            self.spans.cut([&[start][..]].into_iter());
            self.dead_since[usize::from(start)] = None;
            return;
        }
        let end = (start + byte_below(random, 9)).min(KEYS);
        // One scan in four finds that its range has changed meanwhile. Its span must not be recorded.
        let is_unchanged = random.below(4) > 0;
        self.spans.record_shared(vec![start]..vec![end], 1, view(now), |_| is_unchanged);
        if is_unchanged {
            for since in &mut self.dead_since[usize::from(start)..usize::from(end)] {
                *since = since.or(Some(now));
            }
        }
    }

    /// Checks the span around each key, as the view of the commit `at` sees it.
    fn check(&self, at: u64, now: u64) {
        let is_dead = |key: u8| self.dead_since[usize::from(key)].is_some_and(|since| since <= at);
        for key in 0..KEYS {
            // One scan stands just before the key and goes forward. The other stands just after it and goes
            // backward.
            let end = self.spans.skip(&[key], Direction::Forward, &view(at), Sought::Rows);
            let start = self.spans.skip(&[key, 0], Direction::Backward, &view(at), Sought::Rows);
            assert_eq!(start.is_some(), end.is_some());
            if let Some((start, end)) = start.zip(end) {
                let is_inside = |key: u8| start[..] <= [key][..] && [key][..] < end[..];
                assert!(is_inside(key));
                let mut inside = (0..KEYS).filter(|other| is_inside(*other));
                assert!(inside.all(is_dead), "{start:?} to {end:?} at {at}");
            } else {
                // Only an old view may miss a span, because the additions after it may be forgotten.
                let is_old_view = at < now - 1;
                assert!(!is_dead(key) || is_old_view, "key {key} at {at}");
            }
        }
    }
}

#[test]
fn spans_grow_together_and_are_cut_like_a_set_of_keys() {
    let mut random = Random::new(11);
    for _ in 0..30 {
        let mut model = SpansAndModel { spans: EmptySpans::default(), dead_since: [None; KEYS as usize] };
        for now in 1..200 {
            model.change_at_random(&mut random, now);
            for at in [now, now - 1, random.below(now)] {
                model.check(at, now);
            }
        }
    }
}

#[test]
fn the_longest_spans_stay_if_there_are_too_many() {
    // One span has 5,000 dead keys. Then come far too many spans of one to five dead keys.
    let spans = EmptySpans::default();
    spans.record_shared(b"long".to_vec()..b"longer".to_vec(), 5000, view(1), |_| true);
    for number in 0..5 * SPANS_MAX {
        let start = number.to_be_bytes();
        let dead_keys = 1 + number % 5;
        spans.record_shared(start.to_vec()..successor(&start), dead_keys, view(1), |_| true);
        assert!(spans.state().shared.map.len() <= SPANS_MAX);
    }

    // The long span still covers a key inside it, until that key is written.
    let skip = || spans.skip(b"longe", Direction::Forward, &view(1), Sought::Rows);
    assert!(skip().is_some());
    spans.cut((0..5 * SPANS_MAX).map(|_| &b"longe"[..]));
    assert!(skip().is_none());
}

/// However many views are open, each keeps its private spans. Without them, each of its scans would pass all
/// keys that were written after the view.
#[test]
fn every_open_view_keeps_its_spans() {
    /// The views of the commits up to this one stay open. The later views are closed at once.
    const LAST_OPEN: u64 = 100;
    let spans = EmptySpans::default();
    for commit in 1..=1000 {
        spans.record_private(b"a".to_vec()..b"z".to_vec(), 5000, view(commit));
        spans.sweep_if_due(|sequence| sequence.0 <= LAST_OPEN);
    }

    for open in 1..=LAST_OPEN {
        assert!(spans.skip(b"a", Direction::Forward, &view(open), Sought::Rows).is_some());
    }
    // A sweep is due at a little over twice the number of open views.
    assert!(spans.state().private.len() < 250, "closed views lose theirs");
}
