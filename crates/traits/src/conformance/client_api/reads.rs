//! The rules of the `ClientApi` suite about reads: their order, freshness and consistency.

use std::cell::Cell;

use bytes::Bytes;

use super::ClientApiFactory;
use super::deadlines::wait_past_one_second;
use crate::ReadConsistencyPolicy::{EventualConsistency, LeaseRead, LinearizableRead};
use crate::conformance::check::{Check, Unmet, ensure, equal, works};
use crate::conformance::driving::{both, yield_once};
use crate::conformance::{EXPIRY_LAG_MAX, Factory};
use crate::{ClientApi, ClientApiResult};

/// After each put, every read that promises the latest commit returns the new value.
pub(super) async fn every_read_sees_the_acknowledged_put<F: ClientApiFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let keys = [Bytes::from_static(b"k")];
    for round in 0..30 {
        let value = Bytes::from(format!("value {round}"));
        works("put", store.put(&keys[0], &value).await)?;

        let wanted = Some(value);
        equal("get", works("get", store.get("k").await)?, wanted.clone())?;
        let found = works("get_linearizable", store.get_linearizable("k").await)?;
        equal("get_linearizable", found, wanted.clone())?;
        equal("get_lease", works("get_lease", store.get_lease("k").await)?, wanted.clone())?;
        equal("get_multi", works("get_multi", store.get_multi(&keys).await)?, [wanted.clone()])?;
        for policy in [None, Some(LinearizableRead), Some(LeaseRead)] {
            let found = works("get_multi_with_policy", store.get_multi_with_policy(&keys, policy).await)?;
            equal(format_args!("get_multi_with_policy with {policy:?}"), found, [wanted.clone()])?;
        }
        if factory.is_local() {
            // A single node is always current, under every policy.
            equal("get_eventual", works("get_eventual", store.get_eventual("k").await)?, wanted.clone())?;
            let result = store.get_multi_with_policy(&keys, Some(EventualConsistency)).await;
            let found = works("get_multi_with_policy", result)?;
            equal("get_multi_with_policy with EventualConsistency", found, [wanted])?;
        }
    }
    Ok(())
}

pub(super) async fn answers_are_in_input_order_with_none_for_missing<F: ClientApiFactory>(
    factory: &F,
) -> Check {
    let store = factory.create().await;
    for (key, value) in [("a", "1"), ("b", "2"), ("c", ""), ("gone", "3")] {
        works("put", store.put(key, value).await)?;
    }
    works("delete", store.delete("gone").await)?;

    // The keys are out of order, and include an empty value, a deleted key, a duplicate and the empty key.
    let keys = ["c", "missing", "a", "gone", "b", "a", ""].map(Bytes::from);
    let wanted =
        [Some(""), None, Some("1"), None, Some("2"), Some("1"), None].map(|value| value.map(Bytes::from));
    equal("get_multi", works("get_multi", store.get_multi(&keys).await)?, wanted.clone())?;
    for policy in [None, Some(LinearizableRead), Some(LeaseRead)] {
        let found = works("get_multi_with_policy", store.get_multi_with_policy(&keys, policy).await)?;
        equal(format_args!("get_multi_with_policy with {policy:?}"), found, wanted.clone())?;
    }
    equal(
        "get_multi of no keys",
        works("get_multi", store.get_multi(&[]).await)?,
        Vec::<Option<Bytes>>::new(),
    )
}

pub(super) async fn an_expired_key_is_none<F: ClientApiFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("put_with_ttl", store.put_with_ttl("expiring", "v", 1).await)?;
    works("put", store.put("staying", "v").await)?;
    wait_past_one_second(factory).await;
    let keys = ["expiring", "staying"].map(Bytes::from);
    equal("get_multi", works("get_multi", store.get_multi(&keys).await)?, [None, Some(Bytes::from("v"))])
}

/// An eventual read finds a written key after a while, and each kind of get reports a missing key as `None`.
pub(super) async fn every_policy_answers<F: ClientApiFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("put", store.put("k", "v").await)?;
    let keys = ["k", "missing"].map(Bytes::from);
    let wanted = [Some(Bytes::from("v")), None];

    // A node that lags behind gets 50 pauses of `EXPIRY_LAG_MAX`, 5 s in all, to catch up.
    let mut found = Vec::new();
    for _ in 0..50 {
        let result = store.get_multi_with_policy(&keys, Some(EventualConsistency)).await;
        found = works("get_multi_with_policy", result)?;
        if found == wanted {
            break;
        }
        Factory::wait(factory, EXPIRY_LAG_MAX).await;
    }
    equal("get_multi_with_policy with EventualConsistency, after 5 s", found, wanted.clone())?;

    let found = works("get_eventual", store.get_eventual("missing").await)?;
    equal("get_eventual of a missing key", found, None)?;
    let found = works("get_linearizable", store.get_linearizable("missing").await)?;
    equal("get_linearizable of a missing key", found, None)?;
    equal("get_lease of a missing key", works("get_lease", store.get_lease("missing").await)?, None)
}

/// A writer sets `first` and then `second` to the same number, again and again. In a consistent view `first`
/// equals `second` or is one ahead.
pub(super) async fn many_keys_are_one_consistent_view<F: ClientApiFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let done = Cell::new(false);
    let writer = async {
        let result = write_rising_numbers(&store).await;
        // The reader has to stop after an error too.
        done.set(true);
        result
    };
    let (writer_result, reader_result) = both(writer, read_until_done(&store, &done)).await;
    writer_result?;
    reader_result
}

/// Puts 1 under `first` and then under `second`, then 2, and so on. The reader runs between any two puts.
async fn write_rising_numbers<S: ClientApi>(store: &S) -> Check {
    const ROUNDS: u64 = 40;
    for number in 1..=ROUNDS {
        for key in ["first", "second"] {
            works("put", store.put(key, number.to_string()).await)?;
            yield_once().await;
        }
    }
    Ok(())
}

/// Reads both keys in one call, in either order and under every policy, and checks each answer.
async fn read_until_done<S: ClientApi>(store: &S, done: &Cell<bool>) -> Check {
    let forward = ["first", "second"].map(Bytes::from);
    let backward = ["second", "first"].map(Bytes::from);
    while !done.get() {
        for (keys, is_reversed) in [(&forward, false), (&backward, true)] {
            for policy in [None, Some(LinearizableRead), Some(LeaseRead), Some(EventualConsistency)] {
                let numbers = numbers_of(store.get_multi_with_policy(keys, policy).await)?;
                check_one_view(numbers, is_reversed)?;
            }
            let numbers = numbers_of(store.get_multi(keys).await)?;
            check_one_view(numbers, is_reversed)?;
        }
        yield_once().await;
    }
    Ok(())
}

/// The numbers in an answer. A key that was not written yet counts as 0.
fn numbers_of(answer: ClientApiResult<Vec<Option<Bytes>>>) -> Result<Vec<u64>, Unmet> {
    works("get_multi", answer)?
        .iter()
        .map(|value| match value {
            None => Ok(0),
            Some(value) => {
                let text = str::from_utf8(value).map_err(|error| Unmet::broken(error.to_string()))?;
                text.parse().map_err(|_| Unmet::broken(format!("the value {text:?} was never written")))
            }
        })
        .collect()
}

/// Checks that `first` equals `second` or is one ahead. `is_reversed` says that `second` was asked for first.
fn check_one_view(mut numbers: Vec<u64>, is_reversed: bool) -> Check {
    if is_reversed {
        numbers.reverse();
    }
    let is_consistent = match numbers[..] {
        [first, second] => matches!(first.checked_sub(second), Some(0 | 1)),
        _ => false,
    };
    ensure(is_consistent, format_args!("a read of two keys saw {numbers:?}, which were never there together"))
}
