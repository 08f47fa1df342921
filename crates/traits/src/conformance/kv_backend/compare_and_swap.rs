//! The rules of the `KvBackend` suite about `compare_and_swap`.

use super::KvBackendFactory;
use super::deadlines::{SHORT_NS, wait_past_short};
use super::values::{is_absent, reads};
use crate::KvBackend;
use crate::conformance::check::{Check, equal, works};
use crate::conformance::driving::all;

/// Swaps `key` from `expected` to `new`, and checks whether the store has made the swap.
async fn check_swap<S: KvBackend>(
    store: &S,
    key: &str,
    expected: Option<&[u8]>,
    new: &[u8],
    should_swap: bool,
) -> Check {
    let has_swapped = works("compare_and_swap", store.compare_and_swap(key, expected, new).await)?;
    equal(format_args!("compare_and_swap({key:?}, {expected:?}, {new:?})"), has_swapped, should_swap)
}

/// Checks that the store makes the swap.
async fn swap_hits<S: KvBackend>(store: &S, key: &str, expected: Option<&[u8]>, new: &[u8]) -> Check {
    check_swap(store, key, expected, new, true).await
}

/// Checks that the store reports a mismatch.
async fn swap_misses<S: KvBackend>(store: &S, key: &str, expected: Option<&[u8]>, new: &[u8]) -> Check {
    check_swap(store, key, expected, new, false).await
}

pub(super) async fn it_compares_the_value<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("set", store.set("k", b"old").await)?;
    for near_miss in [&b"ol"[..], b"old\0", b"Old", b"", b"new"] {
        swap_misses(&store, "k", Some(near_miss), b"new").await?;
        reads(&store, "k", Some(b"old")).await?;
    }

    swap_hits(&store, "k", Some(b"old"), b"new").await?;
    reads(&store, "k", Some(b"new")).await?;

    // The replaced value no longer matches. A swap to the same value succeeds.
    swap_misses(&store, "k", Some(b"old"), b"newer").await?;
    swap_hits(&store, "k", Some(b"new"), b"new").await?;
    reads(&store, "k", Some(b"new")).await?;

    swap_misses(&store, "missing", Some(b"old"), b"new").await?;
    is_absent(&store, "missing").await
}

pub(super) async fn expecting_none_asks_for_absence<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    swap_hits(&store, "k", None, b"one").await?;
    reads(&store, "k", Some(b"one")).await?;
    swap_misses(&store, "k", None, b"two").await?;
    reads(&store, "k", Some(b"one")).await?;
    works("delete", store.delete("k").await)?;
    swap_hits(&store, "k", None, b"three").await?;
    reads(&store, "k", Some(b"three")).await
}

pub(super) async fn an_expired_key_counts_as_absent<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    // `SHORT_NS` is a time to live that passes during the check.
    works("set_with_ttl", store.set_with_ttl("k", b"v", SHORT_NS).await)?;
    wait_past_short(factory).await;
    swap_misses(&store, "k", Some(b"v"), b"w").await?;
    is_absent(&store, "k").await?;
    swap_hits(&store, "k", None, b"w").await?;
    reads(&store, "k", Some(b"w")).await
}

pub(super) async fn an_empty_value_is_not_absence<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    swap_misses(&store, "k", Some(b""), b"v").await?;
    is_absent(&store, "k").await?;
    works("set", store.set("k", b"").await)?;
    swap_misses(&store, "k", None, b"v").await?;
    swap_hits(&store, "k", Some(b""), b"v").await?;
    reads(&store, "k", Some(b"v")).await
}

/// In each round, several concurrent swaps expect the same value. Exactly one must succeed.
pub(super) async fn one_of_several_racers_wins<F: KvBackendFactory>(factory: &F) -> Check {
    const RACERS: u8 = 6;
    let store = factory.create().await;
    for round in 0..10_u8 {
        let old = works("get", store.get("k").await)?;
        // Each racer tries to write a value that names the round and the racer.
        let results = all((0..RACERS).map(|racer| {
            let store = &store;
            let old = old.as_deref();
            async move { (racer, store.compare_and_swap("k", old, &[round, racer]).await) }
        }))
        .await;

        let mut winners = Vec::new();
        for (racer, result) in results {
            if works("compare_and_swap", result)? {
                winners.push(racer);
            }
        }
        equal("the number of winners", winners.len(), 1)?;
        reads(&store, "k", Some(&[round, winners[0]])).await?;
    }
    Ok(())
}
