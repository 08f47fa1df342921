//! The number of live keys in each keyspace, now and for older views. A snapshot gets its length from here
//! without a scan.
//!
//! Two things change a count: a commit, and *reaping*, which removes a key after its deadline.
//!
//! 1. The first change of a count after a published commit saves the old number, with the commits and times
//!    for which that number holds.
//! 2. Further changes only update the count.
//! 3. When the next commit is published, the count holds from that commit on. Saved numbers are dropped once
//!    no view in use needs them.
//!
//! For example, a keyspace has 5 keys from commit 10 on, and commit 13 adds a key. Then the number 5 is saved
//! for the commits 10 to 12. So a commit touches only the keyspaces that it changes, and a snapshot copies
//! nothing.
//!
//! Some views have no recorded number, and `live_at` returns `None` for them: a view from before the open, a
//! view between two commits that were published together and changed the count, and a view whose time lies
//! outside the times for which its number holds.
//!
//! Invariant: the saved numbers of a keyspace have ascending, disjoint ranges of commits.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use crate::format::keyspace::Keyspace;
use crate::index::memory::table_bytes;
use crate::index::version::View;
use crate::numbers::{Sequence, Timestamp};

/// The keys of one keyspace.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count {
    pub(super) live: u64,
    /// The live keys that have a deadline.
    pub(super) expiring: u64,
}

/// A change of one count.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// A commit adds or removes keys without a deadline.
    Plain(i64),
    /// A commit adds or removes keys with a deadline.
    Expiring(i64),
    /// A key expires at this deadline.
    Reaped(Timestamp),
}

#[derive(Debug, Default)]
pub(crate) struct KeyCounts {
    /// The store's default keyspace.
    own: Counter,
    /// The namespaces. Each enters with its first key, and leaves when it was dropped and its keys were
    /// swept.
    named: HashMap<Keyspace, Counter>,
    /// The live keys of all keyspaces.
    total: u64,
    /// The part of `total` that has a deadline.
    total_expiring: u64,
    /// The part of `total` in dropped namespaces.
    total_dropped: u64,
    /// The commits that were published since the open; `None` during the open.
    published: Option<RangeInclusive<Sequence>>,
    /// The keyspaces whose status is not [`Status::Published`].
    changed: Vec<Keyspace>,
}

/// The current count of one keyspace, and its earlier counts.
#[derive(Debug, Default)]
struct Counter {
    count: Count,
    status: Status,
    /// Whether the keyspace is a dropped namespace.
    is_dropped: bool,
    /// The first commit that was published with this count.
    since: Sequence,
    /// The latest deadline that was reaped.
    last_reaped: Timestamp,
    /// The earlier numbers, oldest first.
    saved: Vec<CountForViews>,
}

/// How a count differs from its value at the last published commit. A later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Status {
    /// Nothing has changed the count.
    #[default]
    Published,
    /// Only expiries have changed the count.
    Reaped,
    /// A commit that no view includes yet has changed the count.
    Written,
}

/// A number of live keys, and the views that see exactly this number.
#[derive(Debug)]
struct CountForViews {
    live: u64,
    commits: RangeInclusive<Sequence>,
    /// Views before this time still see a key that `live` no longer counts.
    from: Timestamp,
    /// From this time on, a key that `live` counts may have expired. `None` if no such key has a deadline.
    until: Option<Timestamp>,
}

impl CountForViews {
    /// The number, if it holds for `view`.
    fn live_at(&self, view: View) -> Option<u64> {
        let is_in_time = self.from <= view.time && self.until.is_none_or(|until| view.time < until);
        (is_in_time && self.commits.contains(&view.sequence)).then_some(self.live)
    }
}

impl Counter {
    /// The current number and the views for which it holds. `published` is the last published commit, and
    /// `next_deadline` is the first deadline in any keyspace that was not reaped.
    fn current_for_views(&self, published: Sequence, next_deadline: Option<Timestamp>) -> CountForViews {
        CountForViews {
            live: self.count.live,
            commits: self.since..=published,
            from: self.last_reaped,
            until: if self.count.expiring > 0 { next_deadline } else { None },
        }
    }

    fn apply(&mut self, step: Step) {
        // A damaged key or deadline may have been counted in another keyspace, so the counts saturate.
        let Count { live, expiring } = &mut self.count;
        match step {
            Step::Plain(keys) => {
                *live = live.saturating_add_signed(keys);
                self.status = Status::Written;
            }
            Step::Expiring(keys) => {
                *live = live.saturating_add_signed(keys);
                *expiring = expiring.saturating_add_signed(keys);
                self.status = Status::Written;
            }
            Step::Reaped(deadline) => {
                *live = live.saturating_sub(1);
                *expiring = expiring.saturating_sub(1);
                self.last_reaped = self.last_reaped.max(deadline);
                self.status = self.status.max(Status::Reaped);
            }
        }
    }

    /// Drops the saved numbers that no view needs. Runs only when the list is full, so that many snapshots do
    /// not slow a commit down.
    fn prune(&mut self, is_needed: impl Fn(&RangeInclusive<Sequence>) -> bool) {
        if self.saved.len() == self.saved.capacity() {
            self.saved.retain(|saved| is_needed(&saved.commits));
            // Leave at least as many free places as items, so that the next pruning is far away, but free a
            // capacity beyond four times the items.
            self.saved.shrink_to(4 * self.saved.len());
            self.saved.reserve(self.saved.len());
        }
    }
}

impl KeyCounts {
    /// Whether a key of the keyspace was reaped with a deadline after `time`.
    pub(crate) fn has_reaped_after(&self, keyspace: Keyspace, time: Timestamp) -> bool {
        self.counter(keyspace).is_some_and(|counter| counter.last_reaped > time)
    }

    /// Changes a count. Before this change, no counted key of the keyspace had a deadline before
    /// `next_deadline`. So if the old number is saved, it holds for the views until that time.
    pub(super) fn apply(&mut self, keyspace: Keyspace, step: Step, next_deadline: Option<Timestamp>) {
        let counter = if keyspace.is_own() { &mut self.own } else { self.named.entry(keyspace).or_default() };
        if counter.status == Status::Published {
            // This is the first change since the last published commit, so save the number that views still
            // see.
            self.changed.push(keyspace);
            if let Some(published) = &self.published {
                counter.saved.push(counter.current_for_views(*published.end(), next_deadline));
            }
        }

        let before = counter.count;
        counter.apply(step);
        self.total = self.total - before.live + counter.count.live;
        self.total_expiring = self.total_expiring - before.expiring + counter.count.expiring;
        if counter.is_dropped {
            self.total_dropped = self.total_dropped - before.live + counter.count.live;
        }
    }

    /// Notes that a namespace was dropped. Its keys still count in [`Self::total`] until they are swept.
    pub(crate) fn mark_dropped(&mut self, keyspace: Keyspace) {
        if let Some(counter) = self.named.get_mut(&keyspace)
            && !counter.is_dropped
        {
            counter.is_dropped = true;
            self.total_dropped += counter.count.live;
        }
    }

    /// Assigns the changes so far to the commit `sequence`, before a view can include it. `is_pinned` says
    /// whether a view in use belongs to a range of commits.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn publish(
        &mut self,
        sequence: Sequence,
        is_pinned: impl Fn(&RangeInclusive<Sequence>) -> bool,
    ) {
        let previous = self.published.as_ref().map(|published| *published.end());
        if previous == Some(sequence) {
            return;
        }
        let first = self.published.as_ref().map_or(sequence, |published| *published.start());
        self.published = Some(first..=sequence);
        if !self.changed.is_empty() {
            self.publish_changed(sequence, previous, is_pinned);
        }
    }

    /// Assigns the changed counts to the commit `sequence`, which follows the commit `previous`.
    #[inline(never)]
    fn publish_changed(
        &mut self,
        sequence: Sequence,
        previous: Option<Sequence>,
        is_pinned: impl Fn(&RangeInclusive<Sequence>) -> bool,
    ) {
        for keyspace in self.changed.drain(..) {
            let counter = if keyspace.is_own() { Some(&mut self.own) } else { self.named.get_mut(&keyspace) };
            let Some(counter) = counter else { continue };
            counter.status = Status::Published;
            counter.since = sequence;
            // Until `sequence` is visible, a new view gets the previous commit, so its number must stay.
            counter.prune(|commits| Some(*commits.end()) == previous || is_pinned(commits));
        }
    }

    /// Forgets a dropped namespace after its keys were swept. Its count stays if damaged or unreaped keys
    /// remain.
    pub(crate) fn remove(&mut self, keyspace: Keyspace) {
        if self.live(keyspace) > 0 {
            return;
        }
        if let Some(counter) = self.named.remove(&keyspace) {
            self.total_expiring -= counter.count.expiring;
        }
    }

    /// The live keys of a keyspace after the last applied commit.
    pub(crate) fn live(&self, keyspace: Keyspace) -> u64 {
        self.counter(keyspace).map_or(0, |counter| counter.count.live)
    }

    /// The live keys of all keyspaces.
    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// The live keys of all keyspaces that have a deadline.
    pub(crate) fn total_expiring(&self) -> u64 {
        self.total_expiring
    }

    /// The live keys of all keyspaces but the dropped namespaces.
    pub(crate) fn total_without_dropped(&self) -> u64 {
        self.total - self.total_dropped
    }

    /// The live keys that a view sees in a keyspace, if their number is known. `next_deadline` is the first
    /// deadline in any keyspace that was not reaped.
    pub(super) fn live_at(
        &self,
        keyspace: Keyspace,
        view: View,
        next_deadline: Option<Timestamp>,
    ) -> Option<u64> {
        let published = self.published.as_ref().filter(|published| published.contains(&view.sequence))?;
        let Some(counter) = self.counter(keyspace) else { return Some(0) };

        // The current count may serve the view, unless it has changes of an unpublished commit.
        if counter.status != Status::Written
            && let Some(live) = counter.current_for_views(*published.end(), next_deadline).live_at(view)
        {
            return Some(live);
        }

        // Otherwise only the first saved number that reaches the commit of the view can serve it.
        let at = counter.saved.partition_point(|saved| *saved.commits.end() < view.sequence);
        counter.saved.get(at)?.live_at(view)
    }

    /// The current counts, in no order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Keyspace, Count)> {
        let named = self.named.iter().map(|(keyspace, counter)| (*keyspace, counter.count));
        named.chain([(Keyspace::OWN, self.own.count)])
    }

    /// An estimate of the bytes held, without the saved numbers.
    pub(super) fn memory_bytes(&self) -> u64 {
        table_bytes(self.named.capacity(), size_of::<(Keyspace, Counter)>())
    }

    fn counter(&self, keyspace: Keyspace) -> Option<&Counter> {
        if keyspace.is_own() { Some(&self.own) } else { self.named.get(&keyspace) }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::{KeyCounts, Keyspace, Sequence, Step, Timestamp, View};
    use crate::numbers::LogOffset;

    #[test]
    fn the_work_of_a_commit_depends_neither_on_other_namespaces_nor_on_snapshots() {
        const COMMITS: u64 = 10_000;
        // Commit 1 gives each of 100,000 namespaces one key.
        let mut counts = KeyCounts::default();
        for keyspace in (1..=100_000).filter_map(Keyspace::numbered) {
            counts.apply(keyspace, Step::Plain(1), None);
        }
        counts.publish(Sequence(1), |_| false);

        // Each later commit adds a key to one namespace. Every hundredth commit stays pinned.
        let busy = Keyspace::numbered(7).unwrap();
        let checks = Cell::new(0);
        for commit in 2..=COMMITS {
            counts.apply(busy, Step::Plain(1), None);
            assert_eq!(counts.changed, [busy]);
            counts.publish(Sequence(commit), |commits| {
                checks.set(checks.get() + 1);
                commits.end().0.is_multiple_of(100)
            });
        }

        // Pruning checks few numbers for each commit, and keeps at most four for each of the 100 pinned
        // commits.
        assert!(checks.get() < 3 * COMMITS, "{checks:?}");
        assert!(counts.named[&busy].saved.len() <= 400);
        for commit in (100..=COMMITS).step_by(100) {
            let view = View { sequence: Sequence(commit), tail: LogOffset(0), time: Timestamp(0) };
            assert_eq!(counts.live_at(busy, view, None), Some(commit));
        }
    }
}
