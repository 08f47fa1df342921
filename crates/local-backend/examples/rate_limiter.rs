//! A rate limiter on `KvBackend`, whose old counters one process at a time sweeps under an expiring lock.
//!
//!     cargo run -p pentad-local-backend --example rate_limiter
//!
//! `increment` and `compare_and_swap` clear the deadline of their key. So a counter from `set_with_ttl` never resets,
//! and the lock of a crashed process never ends. Here the time is in the counter's key, and in the lock's value.
//!
//! `now` is the wall clock in seconds, on which the processes must roughly agree.

use pentad_local_backend::{KvBackend, KvError, LocalBackend};

const WINDOW_SECONDS: u64 = 60;
const REQUESTS_MAX: i64 = 3;
const LOCK_SECONDS: u64 = 30;

/// The common prefix of the counters in the window of `now`. Older windows sort first.
fn window(now: u64) -> String {
    format!("requests:{:020}:", now / WINDOW_SECONDS)
}

async fn is_allowed(store: &dyn KvBackend, user: &str, now: u64) -> Result<bool, KvError> {
    Ok(store.increment(&(window(now) + user), 1).await? <= REQUESTS_MAX)
}

/// Takes the lock unless it is held, and returns its deadline, which identifies the holder.
async fn lock(store: &dyn KvBackend, now: u64) -> Result<Option<u64>, KvError> {
    let old = store.get("sweeper").await?;
    let held_until = old.as_deref().map_or(Ok(0), |text| String::from_utf8_lossy(text).parse());
    if now < held_until.map_err(|error| KvError::Storage(format!("the lock has no deadline: {error}")))? {
        return Ok(None);
    }
    let deadline = now + LOCK_SECONDS;
    let is_taken = store.compare_and_swap("sweeper", old.as_deref(), deadline.to_string().as_bytes()).await?;
    Ok(is_taken.then_some(deadline))
}

/// Frees the lock. A `delete` would also free that of a successor, if this holder has overrun its deadline.
async fn unlock(store: &dyn KvBackend, deadline: u64) -> Result<bool, KvError> {
    store.compare_and_swap("sweeper", Some(deadline.to_string().as_bytes()), b"0").await
}

/// Deletes the counters of past windows, unless another process is at it. A slow holder may overlap with its
/// successor, so work under such a lock must be safe to repeat.
async fn sweep(store: &dyn KvBackend, now: u64) -> Result<(), KvError> {
    let Some(deadline) = lock(store, now).await? else { return Ok(()) };
    let current = window(now);
    for key in store.list_keys("requests:").await?.iter().take_while(|key| **key < current) {
        store.delete(key).await?;
    }
    unlock(store, deadline).await.map(drop)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = LocalBackend::in_memory()?;
    for (now, expected) in [(0, true), (1, true), (2, true), (59, false), (60, true)] {
        assert_eq!(is_allowed(&store, "ada", now).await?, expected, "at {now} s");
    }

    let stalled = lock(&store, 60).await?.ok_or("the lock is free")?;
    sweep(&store, 61).await?;
    assert_eq!(store.list_keys("requests:").await?.len(), 2, "the lock is held");

    let successor = lock(&store, 90).await?.ok_or("the lock has expired")?;
    assert!(!unlock(&store, stalled).await?, "a late holder frees nothing");
    assert!(unlock(&store, successor).await?);
    sweep(&store, 91).await?;
    assert_eq!(store.list_keys("requests:").await?, [window(91) + "ada"]);
    println!("the limit has reset, the lock has expired, and the old counter is gone");
    Ok(())
}
