//! Plans commits in advance, so that every reader knows the expected contents of its view.

use std::collections::BTreeMap;

use pentad_testkit::Random;

use super::colliding_keys::{colliding_hash, colliding_key};
use super::store::{DELETE, PLAIN, until};
use crate::index::{VersionKind, View};

pub(super) const KEYS: u64 = 3000;
/// The number of keys that share one hash.
pub(super) const COLLIDING: u64 = 40;
/// The distance between the names of versions of consecutive commits.
const NAMES: u64 = 10_000;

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
    pub(super) commits: Vec<Vec<(u64, VersionKind)>>,
    keys: BTreeMap<u64, Vec<(u64, VersionKind)>>,
    /// All keys in their order, with their numbers.
    pub(super) in_order: Vec<(Vec<u8>, u64)>,
}

impl Plan {
    pub(super) fn new(commits: u64) -> Self {
        let mut random = Random::new(7);
        let mut in_order: Vec<_> = (0..KEYS).map(|number| (key(number), number)).collect();
        in_order.sort();
        let mut plan = Self { commits: Vec::new(), keys: BTreeMap::new(), in_order };
        for sequence in 1..=commits {
            // Most commits are small; some take several slices of work.
            let size = if sequence % 40 == 0 { 2500 } else { 1 + random.below(20) };
            let start = random.below(KEYS);
            let mut changes: Vec<(u64, VersionKind)> = Vec::new();
            for step in 0..size {
                let number =
                    if size > 100 { (start + step) % KEYS } else { random.below(KEYS / 10) * 10 % KEYS };
                let kind = match random.below(4) {
                    0 => DELETE,
                    1 => until(sequence + random.below(30)),
                    _ => PLAIN,
                };
                if size > 100 || changes.iter().all(|(taken, _)| *taken != number) {
                    changes.push((number, kind));
                    plan.keys.entry(number).or_default().push((sequence, kind));
                }
            }
            plan.commits.push(changes);
        }
        plan
    }

    /// The commit whose entry a view shows under a key.
    pub(super) fn expected(&self, number: u64, view: View) -> Option<u64> {
        let history = self.keys.get(&number)?;
        let seen = history.partition_point(|(sequence, _)| *sequence <= view.sequence.0);
        let (sequence, kind) = history[seen.checked_sub(1)?];
        match kind {
            VersionKind::Value { deadline } => deadline.is_none_or(|at| at > view.time).then_some(sequence),
            VersionKind::Tombstone => None,
        }
    }
}
