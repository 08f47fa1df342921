//! The callers: so many at once, each of which asks again when it was answered, for a fixed time.

use std::time::{Duration, Instant};

use bytes::Bytes;
use pentad_bench_results::Latencies;
use pentad_ycsb::Random;
use serde::{Deserialize, Serialize};

/// How many keys there are.
const KEYS: u64 = 10_000;
/// Bytes of an ordinary value.
pub const VALUE_BYTES: usize = 256;

/// The operation that a caller requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// One key is written.
    Put,
    /// One counter is incremented.
    Increment,
    /// One key is written if it has the expected value, which it has.
    Swap,
    /// One key is read, linearizable.
    Linearizable,
    /// One key is read under the leader's lease.
    Lease,
}

/// An operation, and the way in which callers request it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Load {
    pub operation: Operation,
    /// Callers at once.
    pub callers: u32,
    pub value_bytes: usize,
    pub millis: u64,
}

/// How it went.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Loaded {
    pub operations: u64,
    pub seconds: f64,
    pub p50_us: f64,
    pub p99_us: f64,
}

fn key(number: u64) -> [u8; 8] {
    number.to_be_bytes()
}

/// A value that nothing can make smaller.
pub fn value(bytes: usize) -> Bytes {
    let mut random = Random::new(0);
    (0..bytes / 8).flat_map(|_| random.bits().to_le_bytes()).collect()
}

/// Runs `ask`, which is told the key and answers when it was answered, for as long as the load says.
/// Each caller asks at least once, and takes its keys in the same order in every run.
pub async fn drive<A, F, E: Send + 'static>(load: Load, ask: A) -> Result<Loaded, E>
where
    A: Fn([u8; 8]) -> F + Clone + Send + 'static,
    F: Future<Output = Result<(), E>> + Send,
{
    let begun = Instant::now();
    let until = begun + Duration::from_millis(load.millis);
    let callers: Vec<_> = (0..load.callers)
        .map(|caller| {
            let ask = ask.clone();
            tokio::spawn(async move {
                let (mut random, mut times) = (Random::new(caller.into()), Latencies::with_capacity(4_096));
                let mut before = Instant::now();
                while before < until || times.count() == 0 {
                    ask(key(random.below(KEYS))).await?;
                    let now = Instant::now();
                    times.push(now - before);
                    before = now;
                }
                Ok::<_, E>(times)
            })
        })
        .collect();
    let mut times = Latencies::default();
    for caller in callers {
        times.append(caller.await.expect("a caller does not panic")?);
    }
    let seconds = begun.elapsed().as_secs_f64();
    let [p50_us, p99_us] = [500, 990].map(|per_mille| times.quantile_us(per_mille));
    Ok(Loaded { operations: times.count(), seconds, p50_us, p99_us })
}

/// Writes every key once, with a hundred callers.
pub async fn fill<A, F, E: Send + 'static>(ask: A) -> Result<(), E>
where
    A: Fn([u8; 8]) -> F + Clone + Send + 'static,
    F: Future<Output = Result<(), E>> + Send,
{
    const CALLERS: u64 = 100;
    let callers: Vec<_> = (0..CALLERS)
        .map(|caller| {
            let ask = ask.clone();
            tokio::spawn(async move {
                for number in (caller..KEYS).step_by(CALLERS as usize) {
                    ask(key(number)).await?;
                }
                Ok::<_, E>(())
            })
        })
        .collect();
    for caller in callers {
        caller.await.expect("a caller does not panic")?;
    }
    Ok(())
}

/// Fails if a read has not returned a value of [`fill`].
pub fn check(value: Option<&[u8]>) -> Result<(), String> {
    match value {
        Some(value) if value.len() == VALUE_BYTES => Ok(()),
        Some(value) => Err(format!("a value of {} bytes", value.len())),
        None => Err("a key that was written is not there".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn every_answer_is_counted_and_a_failure_ends_the_run() {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_time().build().unwrap();
        let asked = Arc::new(AtomicU64::new(0));
        let load = Load { operation: Operation::Put, callers: 3, value_bytes: VALUE_BYTES, millis: 50 };
        let counted = Arc::clone(&asked);
        let loaded = runtime.block_on(drive(load, move |key| {
            assert!(u64::from_be_bytes(key) < KEYS);
            let asked = Arc::clone(&counted);
            async move {
                asked.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(1)).await;
                Ok::<_, ()>(())
            }
        }));
        let loaded = loaded.unwrap();
        assert_eq!(loaded.operations, asked.load(Ordering::Relaxed));
        assert!(loaded.p50_us >= 1_000.0 && loaded.seconds >= 0.05, "{loaded:?}");
        let refused = |_| async { Err(()) };
        assert!(runtime.block_on(drive(load, refused)).is_err());
    }

    #[test]
    fn only_a_value_of_the_fill_passes_the_check() {
        assert_eq!(value(VALUE_BYTES).len(), VALUE_BYTES);
        assert!(
            check(Some(&value(VALUE_BYTES))).is_ok()
                && check(None).is_err()
                && check(Some(b"short")).is_err()
        );
    }
}
