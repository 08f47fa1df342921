//! Measures a well-behaved client, first alone and then beside a neighbour.
//!
//! Invariant: errors, elections and memory decide a trial. Its times are only reported.

use std::time::{Duration, Instant};

use pentad_any::AsyncStore;
use pentad_testkit::{Process, this_program};
use tokio::time::sleep;

use crate::Result;
use crate::neighbour::{HOT, Neighbour, toggle};
use crate::servers::{Servers, signal};

pub(crate) const HEADING: &str = "| neighbour | p99 alone | p99 beside it | ratio | slowest call | more memory |\n\
                                  | --- | --- | --- | --- | --- | --- |";

const ALONE: Duration = Duration::from_secs(3);
const BESIDE: Duration = Duration::from_secs(6);
/// The default of `--call-bytes-max`, and as much again for the connections and the store.
const GROWTH_MIB_MAX: u64 = 512;

/// Returns the cells of a row under [`HEADING`].
pub(crate) async fn run(servers: Servers, neighbour: Neighbour) -> Result<String> {
    let store = AsyncStore::open(&servers.url).await?;
    neighbour.prepare(&store).await?;
    let key = if neighbour == Neighbour::Killed { HOT } else { "good" };
    let term = servers.term().await?;
    let alone = Samples::take(&servers, &store, key, |elapsed| Ok(elapsed < ALONE)).await?;

    let mut process = start(&servers, neighbour).await?;
    let goes_on = |elapsed| match process.try_wait()? {
        Some(status) if status.code().is_some_and(|code| code != 0) => {
            Err("the neighbour's calls failed".into())
        }
        None if neighbour == Neighbour::HugeBatch => Ok(true),
        _ => Ok(elapsed < BESIDE),
    };
    let beside = Samples::take(&servers, &store, key, goes_on).await?;

    let growth = beside.memory_mib.saturating_sub(alone.memory_mib);
    let before = alone.percentile(99);
    let after = beside.percentile(99);
    let slowest = beside.percentile(100);
    let row =
        format!("{before:.1} ms | {after:.1} ms | {:.1} | {slowest:.0} ms | {growth} MiB", after / before);
    if servers.term().await? != term {
        return Err(format!("the cluster held an election: {row}").into());
    }
    if growth > GROWTH_MIB_MAX {
        return Err(format!("a server grew by more than {GROWTH_MIB_MAX} MiB: {row}").into());
    }
    if neighbour == Neighbour::FullLog {
        drop(process);
        servers.terminate()?;
    }
    Ok(row)
}

async fn start(servers: &Servers, neighbour: Neighbour) -> Result<Process> {
    let arguments = ["act", &neighbour.to_string(), &servers.url, &servers.redis];
    let process = Process::spawn(this_program().args(arguments))?;
    match neighbour {
        Neighbour::FullLog => servers.fill_log()?,
        Neighbour::Killed | Neighbour::Paused => {
            sleep(Duration::from_secs(1)).await;
            signal(&process, if neighbour == Neighbour::Killed { "KILL" } else { "STOP" })?;
        }
        _ => {}
    }
    Ok(process)
}

/// The sorted durations of the calls, and the most memory of a server meanwhile.
#[derive(Default)]
struct Samples {
    durations: Vec<Duration>,
    memory_mib: u64,
}

impl Samples {
    /// Repeats a get, a put and a transaction on `key`.
    async fn take(
        servers: &Servers,
        store: &AsyncStore,
        key: &str,
        mut goes_on: impl FnMut(Duration) -> Result<bool>,
    ) -> Result<Self> {
        let (mut samples, begun) = (Self::default(), Instant::now());
        let calls = async {
            while goes_on(begun.elapsed())? {
                samples.durations.push(timed(store.get(key)).await?);
                samples.durations.push(timed(store.put(key, "off")).await?);
                samples.durations.push(timed(toggle(store, key, None)).await?);
                sleep(Duration::from_millis(1)).await;
            }
            Result::Ok(())
        };
        tokio::select! {
            ended = calls => ended?,
            ended = watch_memory(servers, &mut samples.memory_mib) => ended?,
        }
        samples.durations.sort();
        Ok(samples)
    }

    /// In milliseconds.
    fn percentile(&self, percent: usize) -> f64 {
        self.durations[(self.durations.len() * percent).div_ceil(100) - 1].as_secs_f64() * 1e3
    }
}

async fn watch_memory(servers: &Servers, most_mib: &mut u64) -> Result<()> {
    loop {
        *most_mib = servers.memory_mib()?.max(*most_mib);
        sleep(Duration::from_millis(50)).await;
    }
}

async fn timed<T>(call: impl Future<Output = pentad_any::Result<T>>) -> Result<Duration> {
    let begun = Instant::now();
    call.await?;
    Ok(begun.elapsed())
}
