//! The troublesome clients. Each runs in a process of its own, until it is killed or fails.

use std::fmt;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use clap::ValueEnum;
use futures_util::future::try_join;
use futures_util::stream::FuturesUnordered;
use pentad_any::prelude::*;
use pentad_any::{AsyncStore, Batch, Client, Options, WatchFilter};
use pentad_testkit::{PATIENCE, spread};
use tokio::time::{sleep, timeout};

use crate::Result;

/// The key on which the transactions of neighbours compete.
pub(crate) const HOT: &str = "hot";
const PAGE_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Neighbour {
    /// Four watches resume from before a million keys
    OldWatches,
    /// Invalid connections make the server write into a log that nobody reads
    FullLog,
    /// 5,000 transactions compete for one key
    HotKey,
    /// 10,000 callers put their own keys
    Busy,
    /// One batch has a million rows
    HugeBatch,
    /// A client is killed amid 40 transactions on the key of the well-behaved client
    Killed,
    /// A client is paused amid long gets and puts
    Paused,
    /// Clients of Redis leave long replies unread, and long requests unfinished
    Hoarders,
    /// 1,000 clients of Redis read 1 MiB each, and then stay idle
    Idlers,
}

impl fmt::Display for Neighbour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl Neighbour {
    /// Writes the data that this neighbour reads.
    pub(crate) async fn prepare(self, store: &AsyncStore) -> Result<()> {
        if self == Self::OldWatches {
            for first in (0..1_000_000).step_by(1_000) {
                store.commit(rows(first..first + 1_000)).await?;
            }
        }
        store.put("page", vec![b'v'; PAGE_BYTES]).await?;
        Ok(())
    }

    pub(crate) async fn act(self, url: &str, redis: &str) -> Result<()> {
        let options = Options::new().cluster(Client::builder().deadline(Duration::from_secs(60)));
        let store = AsyncStore::open_with(url, &options).await?;
        timeout(PATIENCE, self.disturb(&store, url, redis)).await?
    }

    async fn disturb(self, store: &AsyncStore, url: &str, redis: &str) -> Result<()> {
        let put = async |number| store.put(format!("own:{number}"), "v").await;
        match self {
            Self::OldWatches => {
                repeat(4, async |_| store.watch(WatchFilter::key("page"), 1).await?.try_next().await).await
            }
            Self::FullLog => {
                let address = url.trim_start_matches("pentad://").split(',').next().ok_or("no address")?;
                loop {
                    TcpStream::connect(address)?.write_all(&[0x16; 64])?;
                    sleep(Duration::from_millis(5)).await;
                }
            }
            Self::HotKey => repeat(5_000, async |_| toggle(store, HOT, None).await).await,
            Self::Busy => repeat(10_000, put).await,
            Self::HugeBatch => Ok(store.commit(rows(0..1_000_000)).await.map(drop)?),
            Self::Killed => {
                repeat(40, async |_| toggle(store, HOT, Some(Duration::from_millis(5))).await).await
            }
            Self::Paused => {
                try_join(repeat(48, async |_| store.get("page").await), repeat(16, put)).await.map(drop)
            }
            Self::Hoarders => keep(hoard(redis)?).await,
            Self::Idlers => keep((0..1_000).map(|_| read_page(redis)).collect::<Result<_>>()?).await,
        }
    }
}

/// Reads and changes `key` in a transaction, with a `pause` in between.
pub(crate) async fn toggle(store: &AsyncStore, key: &str, pause: Option<Duration>) -> pentad_any::Result<()> {
    let toggled = store.transact(async |transaction| {
        let is_on = transaction.get(key).await?.is_some_and(|value| value == "on");
        if let Some(pause) = pause {
            sleep(pause).await;
        }
        transaction.put(key, if is_on { "off" } else { "on" });
        Ok(())
    });
    toggled.await
}

/// Lets each of the `callers` repeat a call, until one fails.
pub(crate) async fn repeat<T>(
    callers: usize,
    call: impl AsyncFn(usize) -> pentad_any::Result<T>,
) -> Result<()> {
    let caller = async |number| -> Result<()> {
        loop {
            call(number).await?;
        }
    };
    let mut callers = FuturesUnordered::from_iter((0..callers).map(caller));
    callers.next().await.unwrap_or(Ok(()))
}

fn rows(numbers: std::ops::Range<u64>) -> Batch {
    let mut batch = Batch::new();
    for number in numbers {
        batch.put(spread(number).to_be_bytes(), "v");
    }
    batch
}

async fn keep(_connections: Vec<TcpStream>) -> Result<()> {
    std::future::pending().await
}

fn hoard(redis: &str) -> Result<Vec<TcpStream>> {
    let unread = format!("MGET{}\r\n", " page".repeat(500));
    let unfinished = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{}", 41 << 20, "v".repeat(40 << 20));
    let send = |request: &String| {
        let mut connection = TcpStream::connect(redis)?;
        connection.set_write_timeout(Some(Duration::from_millis(50)))?;
        // The server may stop reading, or disconnect the client.
        drop(connection.write_all(request.as_bytes()));
        Ok(connection)
    };
    [&unread; 4].into_iter().chain([&unfinished; 25]).map(send).collect()
}

fn read_page(redis: &str) -> Result<TcpStream> {
    let mut connection = TcpStream::connect(redis)?;
    connection.set_read_timeout(Some(PATIENCE))?;
    connection.write_all(b"GET page\r\n")?;
    connection.read_exact(&mut vec![0; format!("${PAGE_BYTES}\r\n\r\n").len() + PAGE_BYTES])?;
    Ok(connection)
}
