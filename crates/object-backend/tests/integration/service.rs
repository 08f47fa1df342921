//! `Service`: an object store in memory that records its requests, and refuses some on demand.

use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use pentad_keyspace::{Batch, Expiry, wait};
use pentad_object_backend::object_store::memory::InMemory;
use pentad_object_backend::object_store::path::Path;
use pentad_object_backend::object_store::{
    CopyOptions, Error, GetOptions, GetRange, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt as _, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result,
};
use pentad_object_backend::{self as backend, ObjectBackend, ObjectOptions, key_hash};

const REFUSAL: &str = "403 Forbidden: <?xml version=\"1.0\"?>\n<Error><Code>AccessDenied</Code>\
                       <Message>Not today</Message><RequestId>7</RequestId></Error>";

const LONG_READ_BYTES: u64 = 800_000;

/// Runs once, before the first request that begins with the text.
type Hook = (&'static str, Box<dyn FnOnce() + Send>);

/// A request is a text like `put s/wal/1.sst`. The store has the prefix `s`. Hooks and refusals also see
/// `answer s/wal/1.sst`, when a put has stored its object.
#[derive(Default)]
pub(crate) struct Service {
    pub(crate) objects: InMemory,
    pub(crate) ignores_conditions: AtomicBool,
    pub(crate) concurrent_gets_max: AtomicUsize,
    /// Each get lingers until `concurrent_gets_max` has reached this number.
    pub(crate) awaited_gets: AtomicUsize,
    /// The gets that began while no other one was running.
    pub(crate) round_trips: AtomicUsize,
    pub(crate) read_bytes: AtomicU64,
    /// Gets wait while this is set.
    pub(crate) pauses_gets: AtomicBool,
    pub(crate) long_read_delay_ms: AtomicU64,
    /// A long read waits while this number is below the value to which that read has raised `read_bytes`.
    pub(crate) stalls_after_bytes: Mutex<Option<u64>>,
    pub(crate) has_stalled: AtomicBool,
    conflicts: Mutex<(&'static str, Range<usize>)>,
    concurrent_gets: AtomicUsize,
    requests: Mutex<Vec<String>>,
    refused: Mutex<Option<&'static str>>,
    hook: Mutex<Option<Hook>>,
}

/// A writer takes over, so that it does not wait for the killed writer of a [`Service::fork`].
pub(crate) fn options() -> ObjectOptions {
    ObjectOptions::new().take_over(true).patience(Duration::from_millis(1)).refresh(Duration::from_millis(10))
}

/// Bytes that do not compress.
pub(crate) fn noise(seed: u32, length: usize) -> Vec<u8> {
    let words = (u64::from(seed) << 32..).map(|at| key_hash(&at.to_le_bytes()));
    words.flat_map(u64::to_le_bytes).take(length).collect()
}

pub(crate) fn put(store: &ObjectBackend, key: impl ToString, length: usize) -> backend::Result<()> {
    let mut batch = Batch::new();
    batch.put_content(key.to_string(), noise(0, length), Expiry::Never);
    store.keyspace().commit_blocking(batch).map(drop)
}

impl Service {
    pub(crate) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// The objects that a kill of the writer would leave now.
    pub(crate) fn fork(&self) -> Arc<Self> {
        Arc::new(Self { objects: self.objects.fork(), ..Self::default() })
    }

    /// The same objects, with separate requests and faults.
    pub(crate) fn connect(&self) -> Arc<Self> {
        Arc::new(Self { objects: self.objects.clone(), ..Self::default() })
    }

    pub(crate) fn writer(self: &Arc<Self>) -> backend::Result<ObjectBackend> {
        options().open_on(self.clone(), "s")
    }

    /// A reader that refreshes only on request.
    pub(crate) fn reader(self: &Arc<Self>) -> backend::Result<ObjectBackend> {
        options().refresh(Duration::from_secs(3_600)).open_reader_on(self.clone(), "s")
    }

    /// Refuses the requests that begin with `request`.
    pub(crate) fn refuse(&self, request: &'static str) {
        *self.refused.lock().unwrap() = Some(request);
    }

    pub(crate) fn recover(&self) {
        *self.refused.lock().unwrap() = None;
    }

    /// Numbers the next puts that begin with `request` from 0, and answers those in `numbers` with 409.
    pub(crate) fn conflict(&self, request: &'static str, numbers: Range<usize>) {
        *self.conflicts.lock().unwrap() = (request, numbers);
    }

    pub(crate) fn has_sent_its_conflicts(&self) -> bool {
        self.conflicts.lock().unwrap().1.is_empty()
    }

    fn is_conflict(&self, path: &Path) -> bool {
        let (request, numbers) = &mut *self.conflicts.lock().unwrap();
        let rest = numbers.start.saturating_sub(1)..numbers.end.saturating_sub(1);
        format!("put {path}").starts_with(*request) && std::mem::replace(numbers, rest).contains(&0)
    }

    pub(crate) fn before(&self, request: &'static str, hook: impl FnOnce() + Send + 'static) {
        *self.hook.lock().unwrap() = Some((request, Box::new(hook)));
    }

    /// The requests since the last call.
    pub(crate) fn requests(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }

    pub(crate) fn paths(&self, prefix: &str) -> Vec<Path> {
        wait(self.objects.list(Some(&prefix.into())).map_ok(|object| object.location).try_collect()).unwrap()
    }

    pub(crate) fn lose(&self, path: &Path) {
        wait(self.objects.delete(path)).unwrap();
    }

    async fn delay_long_read(&self) {
        let read_bytes = self.read_bytes.load(SeqCst);
        while self.stalls_after_bytes.lock().unwrap().is_some_and(|limit| read_bytes > limit) {
            self.has_stalled.store(true, SeqCst);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let delay_ms = self.long_read_delay_ms.load(SeqCst);
        if delay_ms > 0 {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        }
    }

    fn request(&self, verb: &str, path: &Path) -> Result<()> {
        let request = format!("{verb} {path}");
        let hook = self.hook.lock().unwrap().take_if(|(start, _)| request.starts_with(*start));
        if let Some((_, hook)) = hook {
            std::thread::spawn(hook).join().unwrap();
        }
        if self.refused.lock().unwrap().is_some_and(|start| request.starts_with(start)) {
            return Err(Error::PermissionDenied { path: path.to_string(), source: REFUSAL.into() });
        }
        self.requests.lock().unwrap().extend((verb != "answer").then_some(request));
        Ok(())
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Service")
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the service")
    }
}

#[async_trait]
impl ObjectStore for Service {
    async fn put_opts(&self, path: &Path, payload: PutPayload, mut options: PutOptions) -> Result<PutResult> {
        self.request("put", path)?;
        if self.is_conflict(path) {
            return Err(Error::AlreadyExists { path: path.to_string(), source: "409 Conflict".into() });
        }
        if self.ignores_conditions.load(SeqCst) {
            options.mode = PutMode::Overwrite;
        }
        let stored = self.objects.put_opts(path, payload, options).await?;
        self.request("answer", path).map(|()| stored)
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.request("put", path)?;
        self.objects.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.request("get", path)?;
        let others = self.concurrent_gets.fetch_add(1, SeqCst);
        self.concurrent_gets_max.fetch_max(others + 1, SeqCst);
        self.round_trips.fetch_add(usize::from(others == 0), SeqCst);
        tokio::task::yield_now().await;
        // The pieces of a value have only one chance to overlap, so they outlast a stall.
        let is_piece =
            matches!(&options.range, Some(GetRange::Bounded(range)) if range.end - range.start >= 1 << 20);
        for _ in 0..if is_piece { 10_000 } else { 50 } {
            if self.concurrent_gets_max.load(SeqCst) < self.awaited_gets.load(SeqCst) {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
        self.concurrent_gets.fetch_sub(1, SeqCst);
        while self.pauses_gets.load(SeqCst) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let found = self.objects.get_opts(path, options).await?;
        self.read_bytes.fetch_add(found.range.end - found.range.start, SeqCst);
        if found.range.end - found.range.start >= LONG_READ_BYTES {
            self.delay_long_read().await;
        }
        Ok(found)
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        match self.request("delete", &Path::default()) {
            Ok(()) => self.objects.delete_stream(paths),
            Err(error) => futures_util::stream::iter([Err(error)]).boxed(),
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.request("list", &prefix.cloned().unwrap_or_default()) {
            Ok(()) => self.objects.list(prefix),
            Err(error) => futures_util::stream::iter([Err(error)]).boxed(),
        }
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.objects.copy_opts(from, to, options).await
    }
}
