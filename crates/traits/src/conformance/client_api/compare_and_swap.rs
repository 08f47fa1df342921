//! The rules of the `ClientApi` suite about compare-and-swap.

use super::ClientApiFactory;
use super::deadlines::wait_past_one_second;
use super::values::reads;
use crate::ClientApi;
use crate::conformance::check::{Check, equal, works};
use crate::conformance::driving::all;

/// Tries to swap the value of `key` from `expected` to `new`, and checks that the swap happens.
async fn swaps<S: ClientApi>(store: &S, key: &str, expected: Option<&str>, new: &str) -> Check {
    swap_returns(store, key, expected, new, true).await
}

/// Tries to swap the value of `key` from `expected` to `new`, and checks that the store reports a mismatch.
async fn misses<S: ClientApi>(store: &S, key: &str, expected: Option<&str>, new: &str) -> Check {
    swap_returns(store, key, expected, new, false).await
}

async fn swap_returns<S: ClientApi>(
    store: &S,
    key: &str,
    expected: Option<&str>,
    new: &str,
    wanted: bool,
) -> Check {
    let has_swapped = works("compare_and_swap", store.compare_and_swap(key, expected, new).await)?;
    equal(format_args!("compare_and_swap({key:?}, {expected:?}, {new:?})"), has_swapped, wanted)
}

pub(super) async fn a_mismatch_is_false_and_changes_nothing<F: ClientApiFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("put", store.put("k", "old").await)?;
    for near_miss in ["ol", "old\0", "Old", "", "new"] {
        misses(&store, "k", Some(near_miss), "new").await?;
        reads(&store, b"k", Some(b"old")).await?;
    }
    swaps(&store, "k", Some("old"), "new").await?;
    reads(&store, b"k", Some(b"new")).await?;

    // A missing key matches no value, not even the empty one.
    misses(&store, "missing", Some("old"), "new").await?;
    misses(&store, "missing", Some(""), "new").await?;
    reads(&store, b"missing", None).await
}

pub(super) async fn expecting_none_asks_for_absence<F: ClientApiFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    // A key with an empty value is present, so only the first swap from `None` succeeds.
    swaps(&store, "k", None, "").await?;
    misses(&store, "k", None, "two").await?;
    reads(&store, b"k", Some(b"")).await?;
    swaps(&store, "k", Some(""), "three").await?;

    // A deleted key is absent again.
    works("delete", store.delete("k").await)?;
    swaps(&store, "k", None, "four").await?;
    reads(&store, b"k", Some(b"four")).await
}

pub(super) async fn an_expired_key_counts_as_absent<F: ClientApiFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("put_with_ttl", store.put_with_ttl("k", "v", 1).await)?;
    wait_past_one_second(factory).await;
    misses(&store, "k", Some("v"), "w").await?;
    swaps(&store, "k", None, "w").await?;
    reads(&store, b"k", Some(b"w")).await
}

/// In each round, several concurrent swaps expect the same old value, and each brings a new value of its own.
/// Exactly one succeeds, and the key has its value.
pub(super) async fn one_of_several_racers_wins<F: ClientApiFactory>(factory: &F) -> Check {
    const RACERS: u8 = 6;
    let store = factory.create().await;
    for round in 0..10_u8 {
        let old = works("get", store.get("k").await)?;
        let attempts = (0..RACERS).map(|racer| {
            let store = &store;
            let old = old.clone();
            async move { (racer, store.compare_and_swap("k", old, [round, racer]).await) }
        });
        let results = all(attempts).await;

        // Only a swap that returns `true` has won.
        let mut winners = Vec::new();
        for (racer, result) in results {
            if works("compare_and_swap", result)? {
                winners.push(racer);
            }
        }
        equal("the number of winners", winners.len(), 1)?;
        reads(&store, b"k", Some(&[round, winners[0]])).await?;
    }
    Ok(())
}
