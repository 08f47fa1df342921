//! Measures the rate of puts at ten times the callers that saturate the servers.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use pentad_any::AsyncStore;
use tokio::time::sleep;

use crate::Result;
use crate::neighbour::repeat;
use crate::servers::Servers;

/// The callers share this many clients.
const CLIENTS: usize = 4;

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
    let puts = Cell::new(0_u32);
    let put = async |number: usize| {
        stores[number % CLIENTS].put(number.to_be_bytes(), [0; 100]).await.map(|_| puts.set(puts.get() + 1))
    };
    let measured = async {
        sleep(Duration::from_secs(1)).await;
        let (before, begun) = (puts.get(), Instant::now());
        sleep(Duration::from_secs(3)).await;
        f64::from(puts.get() - before) / begun.elapsed().as_secs_f64()
    };
    tokio::select! {
        biased;
        rate = measured => Ok(rate),
        Err(error) = repeat(callers, put) => Err(error),
    }
}
