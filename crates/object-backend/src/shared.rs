//! `SharedBucket` for object storage: the interface through which several servers share one store.
//!
//! One server opens the store as its writer, and the others as readers. The servers agree on the writer
//! through *writer claims*, or just claims in this file. Each is an object `claims/NUMBER` beside the store,
//! and the newest claim names the writer. This file stores the claims and leaves their contents to the
//! servers.
//!
//! Invariants: the numbers of claims begin at 1 and have no gaps. A claim never changes.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStoreExt as _, PutMode};
use pentad_keyspace::{Keyspace, Result, SharedBucket};

use crate::background::Threads;
use crate::error;
use crate::location::Location;
use crate::options::{Durability, IfMissing, ObjectOptions};

#[derive(Debug)]
struct Shared {
    url: String,
    options: ObjectOptions,
    location: Location,
    /// The runtime for the requests on claims. Each opened store starts its own runtime.
    threads: Threads,
}

/// No method changes a field, so a panic cannot leave a field half changed.
impl std::panic::RefUnwindSafe for Shared {}

impl ObjectOptions {
    /// The store at `url`, for a server. This makes no request yet. All commits are durable.
    ///
    /// # Errors
    ///
    /// The URL is invalid, or there are no credentials for it.
    pub fn shared(&self, url: impl Into<String>) -> Result<Arc<dyn SharedBucket>> {
        let url = url.into();
        let options = Self { durability: Durability::Disk, is_served: true, ..self.clone() };
        let location = Location::of_url(&url, self, self.if_missing)?;
        let threads = Threads::start(&location.name)?;
        Ok(Arc::new(Shared { url, options, location, threads }))
    }
}

impl Shared {
    fn claims_folder(&self) -> Path {
        self.location.prefix.clone().join("claims")
    }

    fn claim_path(&self, number: u64) -> Path {
        self.claims_folder().join(format!("{number:020}"))
    }

    /// The highest number in a listing of the claims; `None` if there is no claim.
    async fn highest_listed_claim(&self) -> object_store::Result<Option<u64>> {
        let claims: Vec<_> = self.location.objects.list(Some(&self.claims_folder())).try_collect().await?;
        Ok(claims.iter().filter_map(|claim| claim.location.filename()?.parse::<u64>().ok()).max())
    }

    /// Checks the encryption key, if there is one, and then blocks until `requests` have ended.
    fn wait<T>(&self, requests: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        self.threads.background.wait(self.location.unlock(IfMissing::Fail))?;
        let failed =
            |error| error::of_request(format!("cannot use the claims of {}", self.location.name), &error);
        self.threads.background.wait(requests).map_err(failed)
    }
}

impl SharedBucket for Shared {
    fn open_reader(&self) -> Result<Arc<dyn Keyspace>> {
        Ok(self.options.open_reader(&self.url)?.keyspace())
    }

    fn open_writer(&self) -> Result<Arc<dyn Keyspace>> {
        Ok(self.options.open(&self.url)?.keyspace())
    }

    fn newest_claim(&self, after: u64) -> Result<Option<(u64, Bytes)>> {
        self.wait(async {
            let objects = &self.location.objects;
            let mut next = after + 1;
            // A listing costs as much as a dozen gets, so only a server that has seen no claim yet makes one.
            if after == 0 {
                next = self.highest_listed_claim().await?.unwrap_or(1);
            }
            // The numbers have no gaps, so the newest claim comes right before the first missing number.
            let mut newest = None;
            loop {
                match objects.get(&self.claim_path(next)).await {
                    Err(object_store::Error::NotFound { .. }) => return Ok(newest),
                    found => {
                        newest = Some((next, found?.bytes().await?));
                        next += 1;
                    }
                }
            }
        })
    }

    fn claim(&self, number: u64, contents: Bytes) -> Result<()> {
        self.wait(async {
            let path = self.claim_path(number);
            match self.location.objects.put_opts(&path, contents.into(), PutMode::Create.into()).await {
                // The first claim with a number wins. The caller must read the claim to learn whose it is.
                Err(object_store::Error::AlreadyExists { .. }) => Ok(()),
                put => put.map(drop),
            }
        })
    }
}
