//! The rules of the `KvBackend` suite about deadlines, which `set_with_ttl` sets from a time to live (TTL).
//!
//! The file begins with TTLs and two waits that other rules of the suite use too.
//!
//! A cluster may expire a key up to `EXPIRY_LAG_MAX` late, so checks for an expired key wait that much
//! longer. Checks for a live key leave seconds to spare, so that a slow machine does not fail the suite.

use std::time::Duration;

use super::KvBackendFactory;
use super::values::{is_absent, reads};
use crate::KvBackend;
use crate::conformance::EXPIRY_LAG_MAX;
use crate::conformance::check::{Check, equal, works};

const MILLISECOND_NS: u64 = 1_000_000;
/// A TTL that passes during a check.
pub(super) const SHORT_NS: u64 = 50 * MILLISECOND_NS;
/// A TTL that leaves a slow machine time for one more call before the key expires.
pub(super) const MEDIUM_NS: u64 = 2_000 * MILLISECOND_NS;
/// A TTL that does not pass during a check. A thousandth of it would, so a store that mistakes the unit
/// fails.
const LONG_NS: u64 = 20_000 * MILLISECOND_NS;

/// Waits until keys written with [`SHORT_NS`] have expired.
pub(super) async fn wait_past_short<F: KvBackendFactory>(factory: &F) {
    factory.wait(Duration::from_nanos(SHORT_NS) + EXPIRY_LAG_MAX).await;
}

/// Waits until keys written with [`MEDIUM_NS`] have expired.
pub(super) async fn wait_past_medium<F: KvBackendFactory>(factory: &F) {
    factory.wait(Duration::from_nanos(MEDIUM_NS) + EXPIRY_LAG_MAX).await;
}

pub(super) async fn zero_expires_at_once<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("set_with_ttl(0)", store.set_with_ttl("new", b"v", 0).await)?;
    works("set", store.set("over", b"old").await)?;
    works("set_with_ttl(0) over a value", store.set_with_ttl("over", b"v", 0).await)?;
    factory.wait(EXPIRY_LAG_MAX).await;
    is_absent(&store, "new").await?;
    is_absent(&store, "over").await
}

pub(super) async fn an_expired_key_is_absent_from_every_method<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    for key in ["read", "deleted"] {
        works("set_with_ttl", store.set_with_ttl(key, b"v", SHORT_NS).await)?;
    }
    wait_past_short(factory).await;
    is_absent(&store, "read").await?;
    equal("delete of an expired key", works("delete", store.delete("deleted").await)?, false)
}

pub(super) async fn a_key_lives_until_its_deadline<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("set_with_ttl", store.set_with_ttl("k", b"v", LONG_NS).await)?;
    factory.wait(EXPIRY_LAG_MAX).await;
    reads(&store, "k", Some(b"v")).await?;
    equal("exists before the deadline", works("exists", store.exists("k").await)?, true)?;
    equal("list_keys before the deadline", works("list_keys", store.list_keys("").await)?, ["k"])?;
    equal("delete before the deadline", works("delete", store.delete("k").await)?, true)
}

/// A TTL that overflows the store's clock must not wrap around to a deadline in the past.
pub(super) async fn the_greatest_ttl_saturates<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let ttls = [("max", u64::MAX), ("half", u64::MAX / 2), ("signed", i64::MAX.cast_unsigned() - 1)];
    for (key, ttl_ns) in ttls {
        works(format_args!("set_with_ttl({ttl_ns})"), store.set_with_ttl(key, b"v", ttl_ns).await)?;
    }
    factory.wait(EXPIRY_LAG_MAX).await;
    for (key, _) in ttls {
        reads(&store, key, Some(b"v")).await?;
    }
    Ok(())
}

pub(super) async fn a_new_ttl_replaces_the_old_one<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("set_with_ttl", store.set_with_ttl("longer", b"v", SHORT_NS).await)?;
    works("set_with_ttl", store.set_with_ttl("longer", b"w", LONG_NS).await)?;
    works("set_with_ttl", store.set_with_ttl("shorter", b"v", LONG_NS).await)?;
    works("set_with_ttl", store.set_with_ttl("shorter", b"w", SHORT_NS).await)?;

    wait_past_short(factory).await;
    reads(&store, "longer", Some(b"w")).await?;
    is_absent(&store, "shorter").await
}

pub(super) async fn a_deadline_survives_reopening<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("set_with_ttl", store.set_with_ttl("short", b"v", SHORT_NS).await)?;
    works("set_with_ttl", store.set_with_ttl("long", b"v", LONG_NS).await)?;

    let store = factory.reopen(store).await;
    reads(&store, "long", Some(b"v")).await?;
    wait_past_short(factory).await;
    is_absent(&store, "short").await?;
    reads(&store, "long", Some(b"v")).await?;

    // An expired key stays expired.
    let store = factory.reopen(store).await;
    is_absent(&store, "short").await
}

/// The store is reopened after 600 ms of a TTL of 1,000 ms. The key must expire after the remaining 400 ms.
pub(super) async fn reopening_does_not_start_a_ttl_again<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("set_with_ttl", store.set_with_ttl("k", b"v", 1_000 * MILLISECOND_NS).await)?;
    factory.wait(Duration::from_millis(600)).await;
    let store = factory.reopen(store).await;
    factory.wait(Duration::from_millis(400) + EXPIRY_LAG_MAX).await;
    is_absent(&store, "k").await
}

pub(super) async fn a_plain_set_clears_it<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("set_with_ttl", store.set_with_ttl("k", b"v", SHORT_NS).await)?;
    works("set", store.set("k", b"w").await)?;
    wait_past_short(factory).await;
    reads(&store, "k", Some(b"w")).await
}

pub(super) async fn an_increment_clears_it<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("set_with_ttl", store.set_with_ttl("k", b"7", MEDIUM_NS).await)?;
    equal("the increment before the deadline", works("increment", store.increment("k", 1).await)?, 8)?;
    wait_past_medium(factory).await;
    reads(&store, "k", Some(b"8")).await
}

/// A successful `compare_and_swap` clears the deadline.
pub(super) async fn a_swap_that_hits_clears_it<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("set_with_ttl", store.set_with_ttl("k", b"v", MEDIUM_NS).await)?;
    let has_swapped = works("compare_and_swap", store.compare_and_swap("k", Some(b"v"), b"w").await)?;
    equal("the swap before the deadline", has_swapped, true)?;
    wait_past_medium(factory).await;
    reads(&store, "k", Some(b"w")).await
}

/// A `compare_and_swap` whose expected value does not match changes nothing.
pub(super) async fn a_swap_that_misses_leaves_value_and_deadline<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("set_with_ttl", store.set_with_ttl("short", b"v", SHORT_NS).await)?;
    works("set_with_ttl", store.set_with_ttl("long", b"v", LONG_NS).await)?;

    for key in ["short", "long"] {
        let has_swapped = works("compare_and_swap", store.compare_and_swap(key, Some(b"x"), b"w").await)?;
        equal("a swap from another value", has_swapped, false)?;
    }
    let has_swapped = works("compare_and_swap", store.compare_and_swap("long", None, b"w").await)?;
    equal("a swap from absence", has_swapped, false)?;

    reads(&store, "long", Some(b"v")).await?;
    wait_past_short(factory).await;
    is_absent(&store, "short").await?;
    reads(&store, "long", Some(b"v")).await
}
