//! The rules of the `StoreEngine` suite about sequences and the batch log: its contents, its retention and
//! its pruning.
//!
//! Pruning drops the commits below a *cutoff* from the batch log, and leaves the current values alone.
//!
//! `put` commits pairs and returns the sequence. `reads` checks the value of a key. `logs` checks the log under a
//! sequence: `None` means that the log has no such commit, and an empty slice means a commit without pairs.

use std::sync::LazyLock;

use bytes::Bytes;

use super::StoreEngineFactory;
use super::puts::{logs, pairs, put, reads};
use crate::StoreEngine;
use crate::conformance::check::{Check, Unmet, ensure, equal, skip, works};

/// Checks the lowest sequence in the batch log. `None` means that the log is empty.
fn oldest_is<S: StoreEngine>(store: &S, wanted: Option<u64>) -> Check {
    let found = works("oldest_retained_batch", store.oldest_retained_batch())?;
    equal("oldest_retained_batch", found, wanted)
}

/// Prunes the commits below `cutoff`, and checks how many the store has dropped.
fn prunes<S: StoreEngine>(store: &S, cutoff: u64, wanted_dropped: u64) -> Check {
    let dropped = works("prune_batch_log", store.prune_batch_log(cutoff))?;
    equal(format_args!("prune_batch_log({cutoff})"), dropped, wanted_dropped)
}

/// A store with `count` commits of the key "k"; each value is the sequence of its commit.
fn create_with_commits<F: StoreEngineFactory>(factory: &F, count: u64) -> Result<F::Store, Unmet> {
    let store = factory.create();
    for sequence in 1..=count {
        equal("the sequence", put(&store, &pairs_of_commit(sequence))?, sequence)?;
    }
    Ok(store)
}

/// The pairs that `create_with_commits` writes under `sequence`.
fn pairs_of_commit(sequence: u64) -> Vec<(Bytes, Bytes)> {
    vec![(Bytes::from("k"), Bytes::from(sequence.to_string()))]
}

pub(super) fn sequences_count_from_one_without_holes<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    equal("current_sequence of an empty store", store.current_sequence(), 0)?;
    for sequence in 1..=20 {
        // Rotate through a put, an empty batch and a delete. Each of them takes a sequence.
        let returned_sequence = match sequence % 3 {
            0 => works("delete_batch", store.delete_batch(&[b"k"]))?,
            1 => put(&store, &pairs([("k", "v"), ("l", "w")]))?,
            _ => put(&store, &[])?,
        };
        equal("the sequence of the commit", returned_sequence, sequence)?;
        equal("current_sequence", store.current_sequence(), sequence)?;
    }
    Ok(())
}

pub(super) fn what_was_never_written_is_none<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    for sequence in [0, 1, u64::MAX] {
        logs(&store, sequence, None)?;
    }
    put(&store, &pairs([("k", "v")]))?;
    for sequence in [0, 2, u64::MAX] {
        logs(&store, sequence, None)?;
    }
    Ok(())
}

pub(super) fn pairs_outlive_overwrites_deletes_and_compaction<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    let first = pairs([("a", "1"), ("b", "2")]);
    let second = pairs([("a", "3")]);
    put(&store, &first)?;
    put(&store, &second)?;
    works("delete_batch", store.delete_batch(&[b"a", b"b"]))?;

    logs(&store, 1, Some(&first))?;
    factory.compact(&store);
    logs(&store, 1, Some(&first))?;
    logs(&store, 2, Some(&second))?;
    logs(&store, 3, Some(&[]))?;
    reads(&store, b"a", None)
}

pub(super) fn the_log_survives_reopening<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    let batch = pairs([("k", "first"), ("a", "1"), ("k", "last")]);
    put(&store, &batch)?;
    works("delete_batch", store.delete_batch(&[b"k"]))?;
    put(&store, &[])?;

    let store = factory.reopen(store);
    logs(&store, 1, Some(&batch))?;
    logs(&store, 2, Some(&[]))?;
    logs(&store, 3, Some(&[]))?;
    logs(&store, 4, None)?;
    oldest_is(&store, Some(1))?;
    equal("the next sequence", put(&store, &[])?, 4)
}

pub(super) fn the_oldest_is_the_first_in_the_log<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    oldest_is(&store, None)?;
    put(&store, &pairs([("k", "v")]))?;
    oldest_is(&store, Some(1))?;
    put(&store, &pairs([("k", "w")]))?;
    works("delete_batch", store.delete_batch(&[b"k"]))?;
    oldest_is(&store, Some(1))?;

    works("prune_batch_log", store.prune_batch_log(3))?;
    oldest_is(&store, Some(3))
}

pub(super) fn pruning_drops_what_is_below_the_cutoff<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_commits(factory, 5)?;

    // The cutoff 3 drops the commits 1 and 2.
    prunes(&store, 3, 2)?;
    oldest_is(&store, Some(3))?;
    for sequence in 1..=2 {
        logs(&store, sequence, None)?;
    }
    for sequence in 3..=5 {
        logs(&store, sequence, Some(&pairs_of_commit(sequence)))?;
    }

    // The cutoff 5 drops the commits 3 and 4.
    prunes(&store, 5, 2)?;
    oldest_is(&store, Some(5))?;
    logs(&store, 5, Some(&pairs_of_commit(5)))
}

pub(super) fn pruning_again_drops_nothing<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_commits(factory, 5)?;

    // No commit is below 1.
    prunes(&store, 0, 0)?;
    prunes(&store, 1, 0)?;

    // The cutoff 4 drops three commits. After that, neither the same cutoff nor a lower one drops any.
    prunes(&store, 4, 3)?;
    prunes(&store, 4, 0)?;
    prunes(&store, 2, 0)?;
    oldest_is(&store, Some(4))
}

/// The keys keep their values after their commits are pruned, even through a compaction.
pub(super) fn pruning_keeps_the_state<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    put(&store, &pairs([("a", "1")]))?;
    put(&store, &pairs([("b", "2")]))?;
    prunes(&store, 3, 2)?;
    factory.compact(&store);
    let wanted = pairs([("a", "1"), ("b", "2")]);
    equal("range_scan", works("range_scan", store.range_scan(b"", b"", 9, true))?, wanted)?;
    equal("current_sequence", store.current_sequence(), 2)
}

pub(super) fn a_cutoff_beyond_the_end_empties_the_log<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_commits(factory, 3)?;
    prunes(&store, u64::MAX, 3)?;
    oldest_is(&store, None)?;
    logs(&store, 3, None)?;
    equal("current_sequence", store.current_sequence(), 3)?;
    prunes(&store, u64::MAX, 0)?;

    // The high cutoff does not apply to later commits.
    equal("the sequence of the next commit", put(&store, &pairs_of_commit(4))?, 4)?;
    oldest_is(&store, Some(4))?;
    logs(&store, 4, Some(&pairs_of_commit(4)))
}

pub(super) fn numbering_goes_on_after_pruning_and_reopening<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_commits(factory, 3)?;
    prunes(&store, u64::MAX, 3)?;

    let store = factory.reopen(store);
    equal("current_sequence after reopening", store.current_sequence(), 3)?;
    oldest_is(&store, None)?;
    logs(&store, 3, None)?;
    reads(&store, b"k", Some(b"3"))?;

    equal("the sequence of the next commit", put(&store, &pairs_of_commit(4))?, 4)?;
    let store = factory.reopen(store);
    logs(&store, 3, None)?;
    logs(&store, 4, Some(&pairs_of_commit(4)))
}

/// Writes 8 MiB to one key. Once the batch log is pruned, compaction must free more than half of the disk
/// space.
pub(super) fn space_comes_back_by_compaction<F: StoreEngineFactory>(factory: &F) -> Check {
    const VALUE_BYTES: usize = 64 << 10;
    const COMMITS: u8 = 128;
    static INCOMPRESSIBLE: LazyLock<Vec<u8>> = LazyLock::new(|| {
        // The linear congruential generator of "Numerical Recipes". Its highest byte is the most random.
        let mut state = 1_u32;
        let next_byte = |_| {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            state.to_be_bytes()[0]
        };
        (0..VALUE_BYTES * usize::from(COMMITS)).map(next_byte).collect()
    });
    let store = factory.create();
    for value in INCOMPRESSIBLE.chunks(VALUE_BYTES) {
        let value = &value[..VALUE_BYTES.min(factory.limits().value_bytes_max)];
        put(&store, &[(Bytes::from("k"), Bytes::from_static(value))])?;
    }

    let Some(before) = factory.disk_bytes(&store) else { return skip("the bytes on disk are not known") };
    // Drop all commits.
    prunes(&store, u64::from(COMMITS) + 1, u64::from(COMMITS))?;
    factory.compact(&store);
    let Some(after) = factory.disk_bytes(&store) else { return skip("the bytes on disk are not known") };
    ensure(
        after < before / 2,
        format_args!(
            "one key overwritten {COMMITS} times takes {after} bytes after pruning and compaction, {before} before"
        ),
    )
}
