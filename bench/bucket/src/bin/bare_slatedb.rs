//! Does the work of `bench/bucket.py` with SlateDB alone, at its default settings.
//!
//!     bare_slatedb URL load FILE | overwrite FILE | put KEY VALUE | get KEY
//!
//! A file has a key, a tab and a value on each line. `overwrite` reads each old value first, as Pentad must.

use std::error::Error;
use std::sync::Arc;
use std::{env, fs};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStore;
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use slatedb::{Db, DbReader, DbReaderMode, WriteBatch};

// SlateDB has no cache without its default features.
#[path = "../../../../crates/object-backend/src/store/block_cache.rs"]
mod block_cache;

const BATCH_ROWS: usize = 1_000;
const LOOKUPS_AT_ONCE: usize = 32;
const CACHE_BYTES: usize = 64 << 20;
const USAGE: &str = "usage: bare_slatedb URL load FILE | overwrite FILE | put KEY VALUE | get KEY";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Whether a batch reads its keys before it writes them.
#[derive(Clone, Copy, PartialEq)]
enum Write {
    Blind,
    AfterLookup,
}

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (url, verb) = arguments.split_first().ok_or(USAGE)?;
    tokio::runtime::Runtime::new()?.block_on(run(&url.parse()?, verb))
}

fn objects(url: &url::Url) -> Result<Arc<dyn ObjectStore>> {
    if url.scheme() == "file" {
        return Ok(Arc::new(LocalFileSystem::new().with_fsync(true)));
    }
    #[expect(deprecated, reason = "the replacement needs `aws-lc-rs`, which takes minutes to build")]
    let provider = rustls::crypto::ring::default_provider();
    provider.install_default().map_err(|_| "TLS has a provider already")?;
    // Without a key the client would ask the metadata service of the machine.
    env::var("AWS_ACCESS_KEY_ID").map_err(|_| "set AWS_ACCESS_KEY_ID")?;
    Ok(Arc::new(AmazonS3Builder::from_env().with_url(url.as_str()).with_allow_http(true).build()?))
}

async fn run(url: &url::Url, verb: &[&str]) -> Result<()> {
    let cache = Arc::new(block_cache::BlockCache::new(CACHE_BYTES));
    if let ["get", key] = verb {
        let reader =
            DbReader::builder(url.path(), objects(url)?).with_reader_mode(DbReaderMode::FollowLatest);
        reader.with_db_cache(cache, 0).build().await?.get(key).await?.ok_or("there is no such key")?;
        return Ok(());
    }
    let db = Db::builder(url.path(), objects(url)?).with_db_cache(cache, 0).build().await?;
    match verb {
        ["put", key, value] => drop(db.put(key, value).await?),
        ["load", file] => write(&db, file, Write::Blind).await?,
        ["overwrite", file] => write(&db, file, Write::AfterLookup).await?,
        _ => return Err(USAGE.into()),
    }
    db.flush().await?;
    Ok(db.close().await?)
}

async fn write(db: &Db, file: &str, kind: Write) -> Result<()> {
    let text = fs::read(file)?;
    let rows = text.split(|byte| *byte == b'\n').filter_map(|line| {
        let tab = line.iter().position(|byte| *byte == b'\t')?;
        Some((&line[..tab], &line[tab + 1..]))
    });
    for rows in rows.collect::<Vec<_>>().chunks(BATCH_ROWS) {
        if kind == Write::AfterLookup {
            let lookups = stream::iter(rows).map(|(key, _)| db.get(key)).buffer_unordered(LOOKUPS_AT_ONCE);
            lookups.try_for_each(async |_| Ok(())).await?;
        }
        let mut batch = WriteBatch::new();
        rows.iter().for_each(|(key, value)| batch.put(key, value));
        db.write(batch).await?;
    }
    Ok(())
}
