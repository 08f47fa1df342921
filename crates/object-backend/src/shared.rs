//! `SharedBucket` for object storage: the interface through which several servers share one store.
//!
//! One server opens the store as its writer, and the others as readers. They find the writer through the claims of
//! the store, which `claims.rs` describes.

use std::sync::Arc;
use std::time::Duration;

use pentad_keyspace::{Error, ErrorKind, Keyspace, Result, ServedStore, SharedBucket, WriterClaim};
use tokio::sync::Mutex;

use crate::background::Threads;
use crate::claims::{Claims, IfHeld, Standby};
use crate::location::Location;
use crate::options::{Durability, IfMissing, ObjectOptions};

#[derive(Debug)]
struct Shared {
    url: String,
    options: ObjectOptions,
    location: Location,
    claims: Mutex<Claims>,
    /// The runtime for the requests on claims. Each opened store starts its own runtime.
    threads: Threads,
}

/// Only `claims` changes, and it never holds half of a claim.
impl std::panic::RefUnwindSafe for Shared {}

impl ObjectOptions {
    /// The store at `url`, for a server. This makes no request yet. All commits are durable.
    ///
    /// While a program writes the store, the server only reads, and waits until that program has ended.
    ///
    /// # Errors
    ///
    /// The URL is invalid, there are no credentials for it, or [`take_over`](Self::take_over) is on.
    pub fn shared(&self, url: impl Into<String>) -> Result<Arc<dyn SharedBucket>> {
        if self.if_held == IfHeld::TakeOver {
            let text =
                "a server has no option to take over; it becomes the writer when the running one stops";
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        let url = url.into();
        // A server repeats a refused open itself, and follows the other servers in between.
        let lock_timeout = Duration::ZERO;
        let options = Self { durability: Durability::Disk, is_served: true, lock_timeout, ..self.clone() };
        let location = Location::of_url(&url, self, self.if_missing)?;
        let claims = Mutex::new(Claims::new(&location));
        let threads = Threads::start(&location.name)?;
        Ok(Arc::new(Shared { url, options, location, claims, threads }))
    }
}

impl SharedBucket for Shared {
    fn open_reader(&self) -> Result<Arc<dyn Keyspace>> {
        Ok(self.options.open_reader(&self.url)?.keyspace())
    }

    fn create(&self) -> Result<()> {
        self.options.open(&self.url)?.close()
    }

    fn newest_claim(&self) -> Result<WriterClaim> {
        self.threads.background.wait(async {
            self.location.unlock(IfMissing::Fail).await?;
            self.claims.lock().await.newest_or_create().await
        })
    }

    fn open_writer(&self, after: u64, id: u32, address: &str) -> Result<ServedStore> {
        let standby = Some(Standby { after, id, address: address.to_owned() });
        let backend = ObjectOptions { standby, ..self.options.clone() }.open(&self.url)?;
        let hold = backend.store.hold().expect("a writer has a claim").clone();
        Ok(ServedStore { keyspace: backend.keyspace(), lease: Arc::new(hold) })
    }
}
