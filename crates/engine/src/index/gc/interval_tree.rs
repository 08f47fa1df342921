//! An immutable search tree of range tombstones. Reads use it to find out whether a deleted range covers a
//! key, or overlaps the range of a scan.
//!
//! The tree is an array of nodes, sorted by space and lower bound. The middle of a slice is the root of that
//! slice, and the two halves are its subtrees. Each node summarizes its subtree: the range that ends last,
//! and the commits of all its tombstones.
//!
//! A search skips a subtree if all its ranges end too early, or if the caller rejects the summary of its
//! commits. It skips the right half if the root already begins too late.

use std::cmp::max_by_key;
use std::sync::Arc;

use super::range_tombstones::RangeTombstone;
use crate::format::range::KeySpan;
use crate::format::space::Space;
use crate::index::version::View;
use crate::numbers::Sequence;

/// A summary of the commits of one or more tombstones.
#[derive(Clone, Copy, Debug)]
pub(super) struct CommitSummary {
    /// The earliest commit.
    pub(super) first: Sequence,
    /// The latest commit.
    pub(super) last: Sequence,
    /// A view that includes every version that any of the tombstones deletes. Its time has no meaning.
    pub(super) before: View,
}

impl CommitSummary {
    fn of(tombstone: &RangeTombstone) -> Self {
        let (sequence, _) = tombstone.id;
        Self { first: sequence, last: sequence, before: tombstone.before }
    }

    /// Widens the summary so that it covers `other` too.
    fn add(&mut self, other: Self) {
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
        self.before.sequence = self.before.sequence.max(other.before.sequence);
        self.before.tail = self.before.tail.max(other.before.tail);
    }
}

/// The conditions on a wanted tombstone.
///
/// To find a range that covers the key `k`, `key` is `k`, and `accepts_lower` accepts the bounds up to `k`.
/// To find a range that overlaps `a..b`, `key` is `a`, and `accepts_lower` accepts the bounds below `b`.
pub(super) struct Search<'k, L, C> {
    pub(super) space: Space,
    /// The range of the tombstone must end after this key.
    pub(super) key: &'k [u8],
    /// Whether a range with this lower bound begins early enough. If it accepts a bound, it must also accept
    /// every smaller bound.
    pub(super) accepts_lower: L,
    /// Tests the commits of a tombstone or of a subtree. If it accepts a tombstone, it must also accept the
    /// summary of every subtree with that tombstone.
    pub(super) accepts_commits: C,
}

/// The exclusive end of a range. The order of the fields gives the order of ends: by space, then with an
/// unbounded end after all keys of its space.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct End<'k> {
    space: Space,
    is_unbounded: bool,
    key: &'k [u8],
}

impl<'k> End<'k> {
    fn of(KeySpan { space, upper, .. }: &'k KeySpan) -> Self {
        Self { space: *space, is_unbounded: upper.is_none(), key: upper.as_deref().unwrap_or_default() }
    }
}

#[derive(Debug)]
struct Node {
    tombstone: Arc<RangeTombstone>,
    /// The tombstone of the subtree that ends last.
    furthest: Arc<RangeTombstone>,
    /// The commits of the subtree.
    commits: CommitSummary,
}

/// Range tombstones, sorted by space and lower bound. Clones share the nodes.
#[derive(Clone, Debug)]
pub(super) struct IntervalTree {
    nodes: Arc<[Node]>,
}

impl IntervalTree {
    pub(super) fn new(mut tombstones: Vec<Arc<RangeTombstone>>) -> Self {
        tombstones
            .sort_by(|a, b| (a.span.space, &a.span.lower, a.id).cmp(&(b.span.space, &b.span.lower, b.id)));
        let leaf = |tombstone: Arc<RangeTombstone>| Node {
            furthest: Arc::clone(&tombstone),
            commits: CommitSummary::of(&tombstone),
            tombstone,
        };
        let mut nodes = Vec::from_iter(tombstones.into_iter().map(leaf));
        summarize(&mut nodes);
        Self { nodes: nodes.into() }
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<RangeTombstone>> {
        self.nodes.iter().map(|node| &node.tombstone)
    }
}

/// Fills in `furthest` and `commits` for all nodes of a subtree, and returns its root.
fn summarize(nodes: &mut [Node]) -> Option<&Node> {
    let (left, rest) = nodes.split_at_mut(nodes.len() / 2);
    let (root, right) = rest.split_first_mut()?;
    for child in [summarize(left), summarize(right)].into_iter().flatten() {
        root.commits.add(child.commits);
        let furthest = max_by_key(&root.furthest, &child.furthest, |tombstone| End::of(&tombstone.span));
        root.furthest = Arc::clone(furthest);
    }
    Some(root)
}

impl<L: Fn(&[u8]) -> bool, C: Fn(CommitSummary) -> bool> Search<'_, L, C> {
    /// Whether the tree has a tombstone that meets all conditions.
    pub(super) fn finds_in(&self, tree: &IntervalTree) -> bool {
        self.finds_in_subtree(&tree.nodes)
    }

    fn finds_in_subtree(&self, nodes: &[Node]) -> bool {
        let (left, rest) = nodes.split_at(nodes.len() / 2);
        let Some((root, right)) = rest.split_first() else { return false };

        // A wanted range must end after this point. Ends compare by space first, so the ranges of all earlier
        // spaces fail this test. The ranges of later spaces pass it, and `begins_too_late` excludes them.
        let key = End { space: self.space, is_unbounded: false, key: self.key };
        let subtree_may_match = (self.accepts_commits)(root.commits) && End::of(&root.furthest.span) > key;
        if !subtree_may_match {
            return false;
        }

        let span = &root.tombstone.span;
        let begins_too_late = if span.space == self.space {
            !(self.accepts_lower)(&span.lower)
        } else {
            span.space > self.space
        };
        if begins_too_late {
            // The ranges on the right begin no earlier.
            return self.finds_in_subtree(left);
        }

        let is_wanted = End::of(span) > key && (self.accepts_commits)(CommitSummary::of(&root.tombstone));
        is_wanted || self.finds_in_subtree(left) || self.finds_in_subtree(right)
    }
}
