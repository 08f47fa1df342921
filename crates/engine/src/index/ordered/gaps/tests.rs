//! The gaps against a model, and their limit.

use super::map::GAPS_MAX;
use super::{Direction, Gaps, Sought, successor};
use crate::index::version::View;
use crate::numbers::{LogOffset, Sequence, Timestamp};

fn view(number: u64) -> View {
    View { sequence: Sequence(number), tail: LogOffset(number), time: Timestamp(number) }
}

/// The model has the view since which each one-byte key is known to be dead.
#[test]
fn gaps_grow_together_and_are_cut_like_a_set_of_keys() {
    let mut random = pentad_testkit::Random::new(11);
    let mut roll = |end| u8::try_from(random.below(end)).unwrap();
    for _ in 0..30 {
        let gaps = Gaps::default();
        let mut dead_since = [None; 40];
        for now in 1..200 {
            let start = roll(40);
            if roll(2) > 0 {
                let end = (start + roll(9)).min(40);
                let is_sound = roll(4) > 0;
                gaps.record_shared(vec![start]..vec![end], 1, view(now), |_| is_sound);
                for since in &mut dead_since[usize::from(start)..usize::from(end)] {
                    *since = since.or(is_sound.then_some(now));
                }
            } else {
                gaps.cut([&[start][..]].into_iter());
                dead_since[usize::from(start)] = None;
            }
            for at in [now, now - 1, u64::from(roll(now))] {
                let is_dead = |key: u8| dead_since[usize::from(key)].is_some_and(|since| since <= at);
                for key in 0..40 {
                    let end = gaps.skip(&[key], Direction::Forward, &view(at), Sought::Rows);
                    let start = gaps.skip(&[key, 0], Direction::Backward, &view(at), Sought::Rows);
                    assert_eq!(start.is_some(), end.is_some());
                    if let Some((start, end)) = start.zip(end) {
                        assert!(start[..] <= [key][..] && [key][..] < end[..]);
                        let mut inside = (0..40).filter(|it| start[..] <= [*it][..] && [*it][..] < end[..]);
                        assert!(inside.all(is_dead), "{start:?} to {end:?} at {at}");
                    } else {
                        assert!(!is_dead(key) || at < now - 1, "key {key} at {at}");
                    }
                }
            }
        }
    }
}

#[test]
fn the_longest_gaps_stay_if_there_are_too_many() {
    let gaps = Gaps::default();
    gaps.record_shared(b"long".to_vec()..b"longer".to_vec(), 5000, view(1), |_| true);
    for number in 0..5 * GAPS_MAX {
        let start = number.to_be_bytes();
        gaps.record_shared(start.to_vec()..successor(&start), 1 + number % 5, view(1), |_| true);
        assert!(gaps.state().shared.map.len() <= GAPS_MAX);
    }
    let skip = || gaps.skip(b"longe", Direction::Forward, &view(1), Sought::Rows);
    assert!(skip().is_some());
    gaps.cut((0..5 * GAPS_MAX).map(|_| &b"longe"[..]));
    assert!(skip().is_none());
}

/// Only sixteen views had gaps, so each seek beside more cursors passed all later keys again.
#[test]
fn every_open_view_keeps_its_gaps() {
    let gaps = Gaps::default();
    for commit in 1..=1000 {
        gaps.record_private(b"a".to_vec()..b"z".to_vec(), 5000, view(commit));
        gaps.sweep_if_due(|sequence| sequence.0 <= 100);
    }
    assert!((1..=100).all(|open| gaps.skip(b"a", Direction::Forward, &view(open), Sought::Rows).is_some()));
    assert!(gaps.state().private.len() < 250, "closed views lose theirs");
}
