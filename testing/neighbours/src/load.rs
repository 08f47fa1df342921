//! Measures the rate of puts at ten times the callers that saturate the servers.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use pentad_any::{AsyncStore, ErrorKind};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Result;
use crate::servers::Servers;

/// The callers share this many clients.
const CLIENTS: usize = 4;
const WARM_UP_MAX: Duration = Duration::from_secs(10);

/// Returns a sentence with the rates.
pub(crate) async fn measure(servers: &Servers) -> Result<String> {
    let mut rates = Vec::new();
    for callers in [64, 128, 256, 512, 1_024, 2_048, 4_096] {
        rates.push((callers, rate(servers, callers).await?));
    }
    let best = rates.iter().map(|(_, rate)| *rate).fold(0.0, f64::max);
    let (enough, _) = rates.iter().find(|(_, rate)| *rate > 0.9 * best).ok_or("no put succeeded")?;
    let overloaded = rate(servers, 10 * enough).await?;
    Ok(format!(
        "{enough} callers reach nine tenths of the best rate, {best:.0} puts/s. Ten times as many keep {:.2} of it.",
        overloaded / best
    ))
}

async fn rate(servers: &Servers, callers: usize) -> Result<f64> {
    let stores = try_join_all((0..CLIENTS).map(|_| AsyncStore::open(&servers.url))).await?;
    let puts = Arc::new(AtomicU32::new(0));
    // Within one task, Tokio's budget would have all ready callers polled again for every 128 that go on.
    let mut tasks = JoinSet::new();
    for number in 0..callers {
        tasks.spawn(keep_putting(stores[number % CLIENTS].clone(), number, Arc::clone(&puts)));
    }
    // The start of the callers takes longer, the more there are.
    let started = Instant::now();
    while (puts.load(Relaxed) as usize) < callers && started.elapsed() < WARM_UP_MAX {
        sleep(Duration::from_secs(1)).await;
    }
    let before = puts.load(Relaxed);
    let begun = Instant::now();
    sleep(Duration::from_secs(5)).await;
    let rate = f64::from(puts.load(Relaxed) - before) / begun.elapsed().as_secs_f64();
    if let Some(error) = tasks.try_join_next() {
        return Err(error?.into());
    }
    tasks.shutdown().await;
    Ok(rate)
}

/// Counts the puts of one caller, and returns its first error.
async fn keep_putting(store: AsyncStore, number: usize, puts: Arc<AtomicU32>) -> pentad_any::Error {
    loop {
        match store.put(number.to_be_bytes(), [0; 100]).await {
            Ok(_) => _ = puts.fetch_add(1, Relaxed),
            // An overloaded server may refuse a put, with a known outcome.
            Err(error) if error.kind() == ErrorKind::Unavailable && !error.is_outcome_unknown() => {}
            Err(error) => return error,
        }
    }
}
