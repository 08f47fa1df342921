//! Plans random commits in advance, for the tests with threads. Every reader then knows the expected contents
//! of its view, without asking the writer.
//!
//! A key is given by its *number*. A version is identified by its *name*, which encodes its commit and the
//! number of its key. The entry declares that name as its size. The tests use the number of a commit as its
//! time too.

use std::collections::BTreeMap;

use pentad_testkit::Random;

use super::colliding_keys::{colliding_hash, colliding_key};
use super::store::{DELETE, PLAIN, until};
use crate::index::{VersionKind, View};

pub(super) const KEYS: u64 = 3000;
/// The number of keys that share one hash.
pub(super) const COLLIDING: u64 = 40;
/// The distance between the names of versions of consecutive commits. It exceeds the number of every key.
const NAMES: u64 = 10_000;

/// One commit in this many is large, so that the index needs several slices of work for its garbage.
const LARGE_COMMIT_INTERVAL: u64 = 40;
const LARGE_COMMIT_KEYS: u64 = 2500;
const SMALL_COMMIT_KEYS_MAX: u64 = 20;
/// A deadline lies less than this after the time of its commit.
const LIFETIME_LIMIT: u64 = 30;

pub(super) fn key(number: u64) -> Vec<u8> {
    if number < COLLIDING {
        colliding_key(0, u32::try_from(number).unwrap())
    } else {
        format!("key {number:06}").into_bytes()
    }
}

/// The hash that the first [`COLLIDING`] keys share.
pub(super) fn flooded_hash() -> u64 {
    colliding_hash(0)
}

/// The name of the version that a commit writes to a key: the declared size of its entry.
pub(super) fn name(sequence: u64, number: u64) -> u64 {
    sequence * NAMES + number
}

/// The commit that wrote a version of this name.
pub(super) fn sequence_of(name: u64) -> u64 {
    name / NAMES
}

/// The writes of every commit, and the history of each key.
#[derive(Debug)]
pub(super) struct Plan {
    /// The changes of commit 1, 2 and so on. Each change is the number of a key and its new kind.
    pub(super) commits: Vec<Vec<(u64, VersionKind)>>,
    /// By the number of a key: the commits that change it, ascending, each with the new kind.
    histories: BTreeMap<u64, Vec<(u64, VersionKind)>>,
    /// All keys in their order, with their numbers.
    pub(super) in_order: Vec<(Vec<u8>, u64)>,
}

impl Plan {
    pub(super) fn new(commits: u64) -> Self {
        let mut random = Random::new(7);
        let mut in_order: Vec<_> = (0..KEYS).map(|number| (key(number), number)).collect();
        in_order.sort();
        let mut plan = Self { commits: Vec::new(), histories: BTreeMap::new(), in_order };
        for sequence in 1..=commits {
            let changes = random_commit(sequence, &mut random);
            for &(number, kind) in &changes {
                plan.histories.entry(number).or_default().push((sequence, kind));
            }
            plan.commits.push(changes);
        }
        plan
    }

    /// The commit that wrote the live version of a key at a view. `None` if the key is absent there.
    pub(super) fn expected(&self, number: u64, view: View) -> Option<u64> {
        let history = self.histories.get(&number)?;
        let included = history.partition_point(|(sequence, _)| *sequence <= view.sequence.0);
        let &(sequence, kind) = history[..included].last()?;
        match kind {
            VersionKind::Value { deadline } => deadline.is_none_or(|at| at > view.time).then_some(sequence),
            VersionKind::Tombstone => None,
        }
    }
}

/// The changes of one commit, each to a different key.
fn random_commit(sequence: u64, random: &mut Random) -> Vec<(u64, VersionKind)> {
    let is_large = sequence.is_multiple_of(LARGE_COMMIT_INTERVAL);
    let size = if is_large { LARGE_COMMIT_KEYS } else { 1 + random.below(SMALL_COMMIT_KEYS_MAX) };
    let start = random.below(KEYS);
    let mut changes: Vec<(u64, VersionKind)> = Vec::new();
    for step in 0..size {
        // A large commit writes consecutive keys. Small commits share a tenth of the keys, which therefore
        // change often.
        let number = if is_large { (start + step) % KEYS } else { random.below(KEYS / 10) * 10 };
        let kind = match random.below(4) {
            0 => DELETE,
            1 => until(sequence + random.below(LIFETIME_LIMIT)),
            _ => PLAIN,
        };
        let is_new_key = is_large || changes.iter().all(|(taken, _)| *taken != number);
        if is_new_key {
            changes.push((number, kind));
        }
    }
    changes
}
