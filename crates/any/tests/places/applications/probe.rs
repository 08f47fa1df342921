//! A keyspace that counts the rows that transactions examine, and fails some of their calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use futures_util::StreamExt as _;
use pentad_any::keyspace::turns::Claim;
use pentad_any::keyspace::{
    Aged, At, Batch, Bytes, Capabilities, Commit, Consistency, Error, ErrorKind, Estimate, Info, Items,
    KeyRange, Keyspace, Lookup, Namespaces, Outcome, Result, Row, Scan, Status, Step, Turn, Upload, Values,
    View, Watch, WatchRequest, async_trait, key_hash,
};

pub(super) const INJECTED: &str = "an injected error";

#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// The rows of gets, of scans, and of the counts for conditions.
    pub(super) rows: AtomicU64,
    pub(super) scans: AtomicU64,
    /// One of this many reads and commits fails; none for 0.
    pub(super) failure_period: AtomicU64,
    pub(super) failures: AtomicU64,
    /// Whether a commit that applies then fails with an unknown outcome.
    pub(crate) loses_answers: AtomicBool,
    /// The most operations in one commit, and the most bytes of values.
    pub(crate) most_operations: AtomicU64,
    pub(crate) most_bytes: AtomicU64,
    /// A commit waits for this lock before it is sent.
    pub(crate) gate: futures_util::lock::Mutex<()>,
    /// The commits that have reached the gate.
    pub(crate) commits: AtomicU64,
    calls: AtomicU64,
}

impl Counters {
    fn examine(&self, rows: u64) -> Result<()> {
        self.rows.fetch_add(rows, Relaxed);
        let draw = key_hash(&self.calls.fetch_add(1, Relaxed).to_le_bytes());
        if draw.checked_rem(self.failure_period.load(Relaxed)) != Some(0) {
            return Ok(());
        }
        self.failures.fetch_add(1, Relaxed);
        Err(Error::new(ErrorKind::Unavailable, INJECTED))
    }
}

#[derive(Debug)]
pub(crate) struct Probe<T: ?Sized>(pub(crate) Arc<T>, pub(crate) Arc<Counters>);

/// Implements a trait with the methods in braces, and forwards the plain and the asynchronous ones in brackets.
macro_rules! probe {
    ($name:ident { $($own:tt)* }
     [$($plain:ident($($a:ident: $at:ty),*) -> $plain_result:ty;)*]
     [$($later:ident($($b:ident: $bt:ty),*) -> $later_result:ty;)*]) => {
        #[async_trait]
        impl $name for Probe<dyn $name> {
            $($own)*
            $(fn $plain(&self, $($a: $at),*) -> $plain_result { self.0.$plain($($a),*) })*
            $(async fn $later(&self, $($b: $bt),*) -> Result<$later_result> { self.0.$later($($b),*).await })*
        }
    };
}

probe!(Keyspace {
    async fn view(&self, at: At) -> Result<Arc<dyn View>> {
        Ok(Arc::new(Probe(self.0.view(at).await?, Arc::clone(&self.1))))
    }

    async fn commit(&self, batch: Batch) -> Result<Outcome> {
        self.1.examine(0)?;
        self.1.commits.fetch_add(1, Relaxed);
        drop(self.1.gate.lock().await);
        let bytes_of = |step: &Step| if let Step::Put { value, .. } = step { value.length() } else { 0 };
        self.1.most_operations.fetch_max(batch.len() as u64, Relaxed);
        self.1.most_bytes.fetch_max(batch.steps.iter().map(bytes_of).sum(), Relaxed);
        let outcome = self.0.commit(batch).await?;
        if outcome.applied && self.1.loses_answers.load(Relaxed) {
            return Err(Error::new(ErrorKind::Unavailable, INJECTED).with_unknown_outcome(true));
        }
        Ok(outcome)
    }

    /// Like a follower that has yet to apply the newest commit.
    fn sequence_seen(&self) -> u64 {
        self.0.sequence_seen().saturating_sub(1)
    }
} [
    place() -> String;
    store_id() -> Vec<u8>;
    name() -> &str;
    capabilities() -> Capabilities;
    upload() -> Result<Box<dyn Upload>>;
    close() -> Result<()>;
] [
    claim(claim: &Claim) -> Option<(Turn, bool)>;
    last_value() -> Option<Bytes>;
    sync() -> ();
    watch(request: WatchRequest) -> Box<dyn Watch>;
    commits(from: u64) -> Items<Commit>;
    pairs(sequence: u64) -> Option<Vec<(Bytes, Bytes)>>;
    prune(before: u64) -> u64;
    status(consistency: Consistency) -> Status;
    stored_bytes() -> u64;
    open_namespace(name: &str) -> Arc<dyn Keyspace>;
    find_namespace(name: &str, consistency: Consistency) -> Option<Arc<dyn Keyspace>>;
    namespaces(consistency: Consistency) -> Namespaces;
]);

probe!(View {
    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        self.1.examine(1)?;
        self.0.get(lookup).await
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        self.1.scans.fetch_add(1, Relaxed);
        let counters = Arc::clone(&self.1);
        self.0.scan(scan).map(move |row| counters.examine(1).and(row)).boxed()
    }

    async fn count(&self, range: KeyRange) -> Result<u64> {
        let keys = self.0.count(range).await?;
        self.1.examine(keys).map(|()| keys)
    }
} [
    sequence() -> u64;
    time() -> u64;
    newest_first(values: Values, limit: usize) -> Items<Aged>;
] [
    info(lookup: Lookup<'_>) -> Option<Info>;
    estimate(range: KeyRange) -> Estimate;
    namespace(name: &str) -> Option<Arc<dyn View>>;
]);
