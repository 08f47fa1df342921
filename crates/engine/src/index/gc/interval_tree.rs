//! `IntervalTree`: an immutable search tree of range tombstones.
//!
//! The nodes are sorted by space and lower bound, and the middle of a slice is the root of that slice. Each node sums
//! up its subtree, so a search skips subtrees that end too early or have the wrong commits.

use std::cmp::max_by_key;
use std::sync::Arc;

use super::range_tombstones::RangeTombstone;
use crate::format::range::KeySpan;
use crate::format::space::Space;
use crate::index::version::View;
use crate::numbers::Sequence;

/// The commits of one or more tombstones.
#[derive(Clone, Copy, Debug)]
pub(super) struct Commits {
    pub(super) first: Sequence,
    pub(super) last: Sequence,
    /// A view that includes every version that one of the tombstones deletes.
    pub(super) before: View,
}

impl Commits {
    fn of(tombstone: &RangeTombstone) -> Self {
        let (sequence, _) = tombstone.id;
        Self { first: sequence, last: sequence, before: tombstone.before }
    }

    fn add(&mut self, other: Self) {
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
        self.before.sequence = self.before.sequence.max(other.before.sequence);
        self.before.tail = self.before.tail.max(other.before.tail);
    }
}

/// The conditions on a wanted tombstone.
pub(super) struct Search<'k, L, C> {
    pub(super) space: Space,
    /// The range of the tombstone must end after this key.
    pub(super) key: &'k [u8],
    /// Tests the lower bound of a tombstone. If it accepts a bound, it must also accept all lower bounds.
    pub(super) accepts_lower: L,
    /// Tests the commits of a tombstone or a subtree. If it accepts a commit, it must also accept every subtree with
    /// that commit.
    pub(super) accepts_commits: C,
}

/// The end of a range, in the order of the keys of all spaces.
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
    commits: Commits,
}

#[derive(Clone, Debug)]
pub(super) struct IntervalTree(Arc<[Node]>);

impl IntervalTree {
    pub(super) fn new(mut tombstones: Vec<Arc<RangeTombstone>>) -> Self {
        tombstones
            .sort_by(|a, b| (a.span.space, &a.span.lower, a.id).cmp(&(b.span.space, &b.span.lower, b.id)));
        let leaf = |tombstone: Arc<RangeTombstone>| Node {
            furthest: Arc::clone(&tombstone),
            commits: Commits::of(&tombstone),
            tombstone,
        };
        let mut nodes = Vec::from_iter(tombstones.into_iter().map(leaf));
        sum_up(&mut nodes);
        Self(nodes.into())
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<RangeTombstone>> {
        self.0.iter().map(|node| &node.tombstone)
    }
}

/// Fills the sums of a subtree, and returns its root.
fn sum_up(nodes: &mut [Node]) -> Option<&Node> {
    let (left, rest) = nodes.split_at_mut(nodes.len() / 2);
    let (root, right) = rest.split_first_mut()?;
    for child in [sum_up(left), sum_up(right)].into_iter().flatten() {
        root.commits.add(child.commits);
        root.furthest = Arc::clone(max_by_key(&root.furthest, &child.furthest, |one| End::of(&one.span)));
    }
    Some(root)
}

impl<L: Fn(&[u8]) -> bool, C: Fn(Commits) -> bool> Search<'_, L, C> {
    pub(super) fn finds_in(&self, tree: &IntervalTree) -> bool {
        self.finds_below(&tree.0)
    }

    fn finds_below(&self, nodes: &[Node]) -> bool {
        let (left, rest) = nodes.split_at(nodes.len() / 2);
        let Some((root, right)) = rest.split_first() else { return false };
        let start = End { space: self.space, is_unbounded: false, key: self.key };
        if !(self.accepts_commits)(root.commits) || End::of(&root.furthest.span) <= start {
            return false;
        }
        let span = &root.tombstone.span;
        if span.space > self.space || (span.space == self.space && !(self.accepts_lower)(&span.lower)) {
            return self.finds_below(left);
        }
        let is_wanted = End::of(span) > start && (self.accepts_commits)(Commits::of(&root.tombstone));
        is_wanted || self.finds_below(left) || self.finds_below(right)
    }
}
