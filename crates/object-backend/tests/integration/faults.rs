//! Object stores that fail, lose their answers or are slow, and writers that are killed.
//!
//! Invariant: a commit that was acknowledged is there after the next open. A commit with an error is there as a
//! whole or not at all.

use std::fmt;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use pentad_keyspace::{At, Batch, Consistency, wait};
use pentad_object_backend::object_store::memory::InMemory;
use pentad_object_backend::object_store::path::Path;
use pentad_object_backend::object_store::throttle::{ThrottleConfig, ThrottledStore};
use pentad_object_backend::object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use pentad_object_backend::{ErrorKind, ObjectBackend, StoreEngine};
use pentad_traits::conformance::block_on;

use crate::stores::Stores;

/// The object store works.
const WORKS: u8 = 0;
/// Nothing reaches the object store.
const CUT_OFF: u8 = 1;
/// Puts take place, but no answer comes back.
const NO_ANSWERS: u8 = 2;
/// As above for one put. Then the object store works again.
const ONE_ANSWER_LOST: u8 = 3;

/// An object store in memory behind a connection that can fail.
#[derive(Debug)]
struct Unreliable {
    objects: InMemory,
    state: AtomicU8,
}

impl Unreliable {
    fn new() -> Arc<Self> {
        Arc::new(Self { objects: InMemory::new(), state: AtomicU8::new(WORKS) })
    }

    fn set(&self, state: u8) {
        self.state.store(state, Ordering::SeqCst);
    }

    fn request(&self) -> Result<()> {
        if self.state.load(Ordering::SeqCst) == CUT_OFF { Err(lost()) } else { Ok(()) }
    }

    fn answer<T>(&self, answer: Result<T>) -> Result<T> {
        if self.state.load(Ordering::SeqCst) == NO_ANSWERS { Err(lost()) } else { answer }
    }
}

fn lost() -> Error {
    Error::Generic { store: "unreliable", source: "the connection was lost".into() }
}

impl fmt::Display for Unreliable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an unreliable object store")
    }
}

#[async_trait]
impl ObjectStore for Unreliable {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.request()?;
        let put = self.objects.put_opts(location, payload, options).await;
        let one_lost =
            self.state.compare_exchange(ONE_ANSWER_LOST, WORKS, Ordering::SeqCst, Ordering::SeqCst);
        if one_lost.is_ok() { Err(lost()) } else { self.answer(put) }
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.request()?;
        self.answer(self.objects.put_multipart_opts(location, options).await)
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.request()?;
        self.answer(self.objects.get_opts(location, options).await)
    }

    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.request()?;
        self.answer(self.objects.get_ranges(location, ranges).await)
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.request()?;
        self.answer(self.objects.list_with_delimiter(prefix).await)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.request()?;
        self.answer(self.objects.copy_opts(from, to, options).await)
    }
}

fn put(backend: &ObjectBackend, number: u64) -> pentad_object_backend::Result<Option<u64>> {
    let mut batch = Batch::new();
    // Two keys show whether a commit is there as a whole.
    batch.put(format!("a{number}"), number.to_string()).put(format!("b{number}"), number.to_string());
    Ok(backend.keyspace().commit_blocking(batch)?.sequence)
}

/// Checks that the commits 1 to `acknowledged` are there, and at most one more, each as a whole. Returns their
/// number.
fn check(backend: &ObjectBackend, acknowledged: u64) -> u64 {
    let present = backend.current_sequence();
    assert!(
        present == acknowledged || present == acknowledged + 1,
        "{acknowledged} commits were acknowledged, and {present} are there"
    );
    for number in 1..=present {
        let value = Some(number.to_string().into_bytes());
        assert_eq!(StoreEngine::get(backend, format!("a{number}").as_bytes()), Ok(value.clone()));
        assert_eq!(StoreEngine::get(backend, format!("b{number}").as_bytes()), Ok(value));
    }
    assert_eq!(backend.range_scan(b"", b"", usize::MAX, true).unwrap().len() as u64, 2 * present);
    present
}

#[test]
fn a_put_whose_answer_is_lost_is_committed_once() {
    let objects = Unreliable::new();
    let backend = ObjectBackend::options().open_on(objects.clone(), "s").unwrap();
    for number in 1..=10 {
        objects.set(ONE_ANSWER_LOST);
        assert_eq!(put(&backend, number).unwrap(), Some(number));
    }
    backend.close().unwrap();
    assert_eq!(check(&ObjectBackend::options().open_on(objects, "s").unwrap(), 10), 10);
}

#[test]
fn a_connection_lost_amid_a_commit_loses_nothing_that_was_acknowledged() {
    for state in [CUT_OFF, NO_ANSWERS] {
        let objects = Unreliable::new();
        let open = || ObjectBackend::options().open_on(objects.clone(), "s").unwrap();
        let mut acknowledged = 0;
        for _ in 0..3 {
            let backend = open();
            acknowledged = check(&backend, acknowledged);
            for _ in 0..5 {
                acknowledged += 1;
                assert_eq!(put(&backend, acknowledged).unwrap(), Some(acknowledged));
            }
            objects.set(state);
            let error = put(&backend, acknowledged + 1).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            assert!(error.to_string().contains("reopen the store to find out"), "{error}");
            assert!(error.is_outcome_unknown());
            // The outcome of the commit is unknown, so a later commit could take its sequence twice.
            objects.set(WORKS);
            assert!(wait(backend.keyspace().sync()).is_err(), "a server resigns after this error");
            let error = put(&backend, acknowledged + 1).unwrap_err();
            assert!(error.to_string().contains("takes no more writes"), "{error}");
            assert!(!error.is_outcome_unknown());
            assert_eq!(backend.current_sequence(), acknowledged, "readers see only acknowledged commits");
        }
        check(&open(), acknowledged);
    }
}

#[test]
fn a_reader_reports_a_lost_connection_and_goes_on_after_it() {
    let objects = Unreliable::new();
    let writer = ObjectBackend::options().open_on(objects.clone(), "s").unwrap();
    let options = ObjectBackend::options().refresh(Duration::from_secs(3_600));
    let reader = options.open_reader_on(objects.clone(), "s").unwrap().keyspace();
    let sequence = |at| block_on(reader.view(at)).map(|view| view.sequence()).map_err(|error| error.kind());
    put(&writer, 1).unwrap();
    assert_eq!(sequence(At::NOW), Ok(1));
    put(&writer, 2).unwrap();
    writer.close().unwrap();
    objects.set(CUT_OFF);
    for at in [At::NOW, At::Now(Consistency::Eventual)] {
        assert_eq!(sequence(at), Err(ErrorKind::Unavailable));
    }
    objects.set(WORKS);
    assert_eq!(sequence(At::NOW), Ok(2));
}

#[test]
fn commits_that_wait_for_a_slow_object_store_share_its_puts() {
    const THREADS: u64 = 8;
    const COMMITS: u64 = 10;
    let slow = Duration::from_millis(100);
    let config = ThrottleConfig { wait_put_per_call: slow, wait_get_per_call: slow, ..Default::default() };
    let objects = Arc::new(ThrottledStore::new(InMemory::new(), config));
    let backend = ObjectBackend::options().open_on(objects.clone(), "s").unwrap();
    let begun = Instant::now();
    thread::scope(|scope| {
        for thread in 0..THREADS {
            let backend = &backend;
            scope.spawn(move || {
                for number in 0..COMMITS {
                    backend.put_batch(&[(format!("{thread}-{number}").into(), "v".into())]).unwrap();
                }
            });
        }
    });
    let took = begun.elapsed();
    assert!(took >= slow * 10, "a commit was acknowledged before it was stored: {took:?}");
    let log = block_on(objects.list_with_delimiter(Some(&"s/wal".into()))).unwrap().objects.len() as u64;
    assert!((COMMITS..THREADS * COMMITS).contains(&log), "the commits took {log} puts");
    // The second writer comes while the first one is open, as after a crash.
    let next = ObjectBackend::options().take_over(true).open_on(objects, "s").unwrap();
    assert_eq!(next.current_sequence(), THREADS * COMMITS);
    assert_eq!(next.range_scan(b"", b"", usize::MAX, true).unwrap().len() as u64, THREADS * COMMITS);
}

/// Tells a child process of [`a_killed_writer_loses_nothing_that_it_acknowledged`] where to write.
const PLACE: &str = "PENTAD_TEST_WRITER";

/// Writes until the process is killed, for a minute at most.
fn write_until_killed(url: &str) {
    let backend = ObjectBackend::open(url).unwrap();
    let begun = Instant::now();
    let mut number = backend.current_sequence();
    let mut output = io::stdout();
    while begun.elapsed() < Duration::from_secs(60) {
        number += 1;
        put(&backend, number).unwrap();
        // Not `println`, which the test runner can hold back.
        writeln!(output, "\nacknowledged {number}").unwrap();
    }
}

#[test]
fn a_killed_writer_loses_nothing_that_it_acknowledged() {
    if let Ok(url) = std::env::var(PLACE) {
        return write_until_killed(&url);
    }
    let stores = Stores::in_a_directory();
    let place = stores.new_place();
    let mut acknowledged = 0;
    for _ in 0..3 {
        let name = "faults::a_killed_writer_loses_nothing_that_it_acknowledged";
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", name, "--nocapture"])
            .env(PLACE, &place)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut reported = 0;
        for line in lines {
            let Some(number) = line.unwrap().strip_prefix("acknowledged ").map(str::to_owned) else {
                continue;
            };
            acknowledged = number.parse().unwrap();
            reported += 1;
            if reported == 10 {
                child.kill().unwrap();
            }
        }
        child.wait().unwrap();
        assert!(reported >= 10, "the writer ended by itself");
        let backend = ObjectBackend::options().take_over(true).open(&place).unwrap();
        acknowledged = check(&backend, acknowledged);
        backend.close().unwrap();
    }
}

#[test]
fn damaged_objects_are_an_error_or_make_no_difference() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    let backend = ObjectBackend::open(&url).unwrap();
    let value = |number: u32| Bytes::from(vec![number.to_le_bytes()[0]; 10_000]);
    for number in 0..20 {
        backend.put_batch(&[(number.to_string().into(), value(number))]).unwrap();
    }
    backend.close().unwrap();
    let mut refused = 0;
    for path in tables(directory.path()) {
        let sound = std::fs::read(&path).unwrap();
        for at in (0..sound.len()).step_by(sound.len() / 7 + 1) {
            let mut damaged = sound.clone();
            damaged[at] ^= 0x10;
            std::fs::write(&path, damaged).unwrap();
            let Ok(reader) = ObjectBackend::open_reader(&url) else {
                refused += 1;
                continue;
            };
            for number in 0..20 {
                match StoreEngine::get(&reader, number.to_string().as_bytes()) {
                    Ok(found) => {
                        assert_eq!(found, Some(value(number).to_vec()), "a flip at {at} of {path:?}")
                    }
                    // One refusal is enough: SlateDB repeats each failed read, with pauses.
                    Err(_) => {
                        refused += 1;
                        break;
                    }
                }
            }
        }
        std::fs::write(&path, sound).unwrap();
    }
    assert!(refused > 0, "no flip was noticed");
}

/// The tables of SlateDB below a directory.
fn tables(directory: &std::path::Path) -> Vec<std::path::PathBuf> {
    let mut files = pentad_testkit::files_below(directory);
    files.retain(|path| {
        path.extension().is_some_and(|end| end == "sst") && path.metadata().unwrap().len() > 0
    });
    files
}
