//! A bucket for servers. Their claims are the objects `claims/NUMBER` beside the store.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStoreExt as _, PutMode};
use pentad_keyspace::{Keyspace, Result, SharedBucket};

use crate::background::Threads;
use crate::error::Error;
use crate::location::Location;
use crate::options::{Durability, ObjectOptions};

#[derive(Debug)]
struct Shared {
    url: String,
    options: ObjectOptions,
    location: Location,
    threads: Threads,
}

/// No method changes a field.
impl std::panic::RefUnwindSafe for Shared {}

impl ObjectOptions {
    /// The store at `url`, for a server. This makes no request yet. All commits are durable.
    ///
    /// # Errors
    ///
    /// The URL is invalid, or there are no credentials for it.
    pub fn shared(&self, url: impl Into<String>) -> crate::Result<Arc<dyn SharedBucket>> {
        let url = url.into();
        let options = Self { durability: Durability::Disk, is_served: true, ..self.clone() };
        let location = Location::of_url(&url, self, self.create)?;
        Ok(Arc::new(Shared { url, options, threads: Threads::start(&location.name)?, location }))
    }
}

impl Shared {
    fn directory(&self) -> Path {
        self.location.prefix.clone().join("claims")
    }

    fn path(&self, number: u64) -> Path {
        self.directory().join(format!("{number:020}"))
    }

    fn wait<T>(&self, work: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        self.threads.background.wait(self.location.unlock(false))?;
        let failed =
            |error| Error::object(format!("cannot use the claims of {}", self.location.name), &error).into();
        self.threads.background.wait(work).map_err(failed)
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
            // A listing costs as much as a dozen gets, so only a new server makes one.
            if after == 0 {
                let all: Vec<_> = objects.list(Some(&self.directory())).try_collect().await?;
                let numbers = all.iter().filter_map(|object| object.location.filename()?.parse().ok());
                next = numbers.max().unwrap_or(1);
            }
            let mut newest = None;
            loop {
                match objects.get(&self.path(next)).await {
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
            let path = self.path(number);
            match self.location.objects.put_opts(&path, contents.into(), PutMode::Create.into()).await {
                Err(object_store::Error::AlreadyExists { .. }) => Ok(()),
                put => put.map(drop),
            }
        })
    }
}
