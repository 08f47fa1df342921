//! [`Options`]: the settings with which a store is opened, and their defaults.
//!
//! Each field has a builder method, whose documentation explains it. The store records a few settings in its
//! log: the retention, the limit on the history, the size bound and the compression. Their fields are
//! `Option`s, and `None` keeps the recorded value.
//!
//! This file also delivers warnings, and repeats an open while the store is locked.
//!
//! Invariant: the defaults work. An open checks the options before it touches the disk.

mod size_bound;
mod verify_reads;

use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

pub(crate) use self::size_bound::BoundConversion;
pub use self::size_bound::SizeBound;
use self::verify_reads::ReadPolicy;
pub use self::verify_reads::VerifyReads;
use crate::compression::Compression;
use crate::env::Environment;
use crate::error::{Error, ErrorKind, Result};
use crate::format::limits::{Alignment, BATCH_OPERATIONS_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// The first pause in the wait for a lock. Each further pause doubles, up to [`LOCK_PAUSE_MAX`].
const LOCK_PAUSE_MIN: Duration = Duration::from_millis(1);

/// The longest pause. A program that opens a store for a single commit holds the lock for about this time.
const LOCK_PAUSE_MAX: Duration = Duration::from_millis(16);

/// The range of [`Options::segment_bytes()`].
const SEGMENT_BYTES_MIN: u64 = 4 << 10;
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// How safe a commit is before it is acknowledged and visible.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Handed to the operating system: survives the death of the process, but not a power cut.
    Os,
    /// On the medium (`fdatasync` has returned): survives a power cut.
    #[default]
    Disk,
}

/// How many commits the batch log retains.
///
/// # When space comes back
///
/// **Short runs,** such as cron jobs, compact when they close the store, in proportion to their writes. The
/// close takes longer after many deletes, or if a full compaction is needed or requested. If the runs never
/// close the store, the next opens compact. Each such run leaves a file, so the default retention keeps only
/// the last 64 that wrote less than 1 MiB.
///
/// **A stream with [a file of its own](crate::StreamWriter)** counts against the retention once it is replaced, deleted or
/// expired. If you delete such a stream that is longer than a retention in bytes, the store drops the commit that wrote it and all earlier
/// ones. So retain by commits or by age if your watches may lag. The file is freed within seconds, or in 10 to
/// 70 s if the writer has a watch. A stream stays while it shares a log segment with a retained commit.
///
/// # The cost of an undo
///
/// The store keeps the entries of a range delete for a day, so that you can undo it.
///
/// | part | bound |
/// | --- | --- |
/// | the deleted entries | They keep their disk space, and their index memory in the running process. Further range deletes can extend the day to two. |
/// | the batch log | A retention in bytes grows by the size of the deleted entries without compression, and at most by that of the whole store. |
/// | entries that are replaced meanwhile | They stay too, which matters only with a long retention. |
/// | older garbage | After a restart, it waits for the end of the undo. |
/// | all segments, if every run deletes a range | The deleted entries, plus twice the live data and the batch log. Beyond that, one open reads the whole log, and that run compacts. |
///
/// An undo ends below 1 GiB of free space, which is sixteen times `segment_bytes`. A store with a limit in
/// `history_bytes` protects no undo.
/// The default retention also ends an undo after 4,000 runs that did not close the store. A
/// retention in commits counts those of the undo, one for each 1,000 keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Retention {
    /// All commits until they are pruned.
    All,
    /// This many of the newest commits.
    Commits(u64),
    /// The commits of this last span of store time.
    Age(Duration),
    /// The commits that end in the last so many bytes of the log. Their replaced and deleted streams have the same limit.
    /// For a day after a range delete, the limit grows by the deleted data, so that an undo fits.
    Bytes(u64),
    /// The commits in the last 64 MiB of the log, or in a quarter of the size of the live data if that is
    /// more. It keeps more for a day after a range delete, and only the last 64 short runs that were killed.
    ///
    /// It drops the commits of a bulk load in random order when the store [sorts](Options::auto_sort) or compacts,
    /// unless a watch, an undo or another process may need them. The load ends before any overwrite or delete.
    Automatic,
}

/// Options of a store. [`Options::new`] gives working defaults.
///
/// ```no_run
/// use pentad_engine::{Durability, Options};
///
/// let store = Options::new().durability(Durability::Os).open("data")?;
/// # Ok::<(), pentad_engine::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Options {
    pub(crate) alignment: Alignment,
    pub(crate) segment_bytes: u64,
    pub(crate) retention: Option<Retention>,
    pub(crate) default_retention: Retention,
    pub(crate) history_bytes: Option<u64>,
    pub(crate) whole_history: bool,
    pub(crate) size_bound: Option<SizeBound>,
    /// How a size bound of version 0.1.1 was raised. A repair uses this to pass the conversion on to the new
    /// store.
    pub(crate) bound_conversion: Option<BoundConversion>,
    /// Whether `size_bound` is meant as it stands, even if it equals a bound that was converted.
    pub(crate) is_bound_literal: bool,
    /// Whether commits enforce the size bound. A replica only records it.
    pub(crate) checks_size: bool,
    pub(crate) count_overhead: bool,
    pub(crate) snapshots_max: u64,
    pub(crate) durability: Durability,
    pub(crate) verify_reads: ReadPolicy,
    pub(crate) compression: Option<Compression>,
    pub(crate) create: bool,
    pub(crate) shared: bool,
    pub(crate) join_shared: bool,
    /// In an open store: whether it is shared only because of [`Options::admit_shared()`].
    pub(crate) admit_shared: bool,
    pub(crate) is_interrupted: fn() -> bool,
    pub(crate) on_warning: Option<fn(&str)>,
    pub(crate) follow: bool,
    pub(crate) auto_compact: bool,
    pub(crate) auto_sort: bool,
    pub(crate) checkpoint_bytes: u64,
    pub(crate) index_memory_bytes: Option<u64>,
    pub(crate) scrub_bytes_per_second: u64,
    pub(crate) key_bytes_max: usize,
    pub(crate) value_bytes_max: u64,
    pub(crate) queue_bytes_max: u64,
    pub(crate) lock_timeout: Duration,
    pub(crate) range_tombstone_keys: usize,
    pub(crate) stream_files_above: u64,
    pub(crate) environment: Environment,
}

/// The greatest value of [`Options::short_stream_bytes`].
pub(crate) const SHORT_STREAM_BYTES_MAX: u64 = 1 << 20;
/// The greatest value of [`Options::copied_stream_bytes`].
pub(crate) const COPIED_STREAM_BYTES_MAX: u64 = 32 << 20;

/// The kinds of warnings that the engine gives. There can be at most eight, because each has a bit in a byte.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Warning {
    /// A writer has opened a store in a folder where locks may not work, such as one shared with a container.
    SharedFolder,
    /// The store has a smaller alignment than the options ask for.
    Alignment,
    /// The open has raised a size bound of version 0.1.1.
    ConvertedBound,
    /// A backup has held back a compaction.
    HeldLog,
    /// The drop of a store could not close it.
    FailedClose,
    /// A scrub has found damage.
    Damage,
    /// The leader of a shared store has refused a writer of an older version.
    OlderWriter,
}

impl Default for Options {
    fn default() -> Self {
        Self::new()
    }
}

impl Options {
    /// The defaults: create a missing store, 8-byte alignment, 64-MiB segments, `Disk` durability, checksums
    /// verified at the first read, automatic retention and compaction.
    pub fn new() -> Self {
        Self {
            alignment: Alignment::default(),
            segment_bytes: 64 << 20,
            retention: None,
            default_retention: Retention::Automatic,
            history_bytes: None,
            whole_history: false,
            size_bound: None,
            bound_conversion: None,
            is_bound_literal: false,
            checks_size: true,
            count_overhead: false,
            snapshots_max: 65_536,
            stream_files_above: COPIED_STREAM_BYTES_MAX,
            durability: Durability::default(),
            verify_reads: ReadPolicy::new(VerifyReads::default()),
            compression: None,
            create: true,
            shared: false,
            join_shared: false,
            admit_shared: false,
            is_interrupted: || false,
            on_warning: None,
            follow: false,
            auto_compact: true,
            auto_sort: true,
            checkpoint_bytes: 64 << 20,
            index_memory_bytes: None,
            scrub_bytes_per_second: 0,
            key_bytes_max: KEY_BYTES_MAX,
            value_bytes_max: VALUE_BYTES_MAX,
            queue_bytes_max: 256 << 20,
            lock_timeout: Duration::ZERO,
            range_tombstone_keys: 65_536,
            environment: Environment::real(),
        }
    }

    /// The alignment of values in a new store. An existing store keeps its own, and the open
    /// [warns](Options::on_warning) if that is smaller. `pentad copy --alignment 64 OLD NEW` makes an aligned copy.
    pub fn alignment(mut self, alignment: Alignment) -> Self {
        self.alignment = alignment;
        self
    }

    /// Size of a log segment in bytes, from 4 KiB to 1 GiB, rounded up to a multiple of 4 KiB. A larger
    /// commit gets a larger segment. Default 64 MiB.
    pub fn segment_bytes(mut self, bytes: u64) -> Self {
        self.segment_bytes = bytes;
        self
    }

    /// How many commits the batch log retains. An open for writing records this in the store, and later opens
    /// without a retention keep it. Default: the recorded retention, or else [`Retention::Automatic`].
    pub fn retention(mut self, retention: Retention) -> Self {
        self.retention = Some(retention);
        self
    }

    /// The retention of a store that has none recorded, unless [`Options::retention`] sets one. The store
    /// does not record it. Default [`Retention::Automatic`].
    pub fn default_retention(mut self, retention: Retention) -> Self {
        self.default_retention = retention;
        self
    }

    /// The most bytes of replaced, deleted and expired entries that are kept so that [`Store::at`](crate::Store::at) can read
    /// older sequences. 0 keeps none; `u64::MAX` keeps all that the batch log reaches back to. Each kept
    /// version takes about 40 bytes of memory besides its entry on disk. The store records the limit as it
    /// records the retention. Default: the recorded limit, or none. Without a limit, the index keeps about as many
    /// bytes as the default retention, and older versions are read from the log.
    pub fn history_bytes(mut self, bytes: u64) -> Self {
        self.history_bytes = Some(bytes);
        self
    }

    /// Builds the indexes from the log even if there is a checkpoint, and keeps all older versions in them. Opening
    /// then takes time in proportion to the log. In return no [`Store::at`](crate::Store::at) has to replay the log,
    /// watches find the previous values of commits before the open, and compaction keeps those commits readable. Only
    /// the retention and a stated [`Options::history_bytes`] shorten the history. Default no.
    pub fn whole_history(mut self, whole: bool) -> Self {
        self.whole_history = whole;
        self
    }

    /// How many snapshots can be open at a time; ranges in use count as snapshots. Each one keeps the
    /// versions that it sees from being freed. Further snapshots are refused, further ranges are not. Default
    /// 65,536.
    pub fn snapshots_max(mut self, count: u64) -> Self {
        self.snapshots_max = count;
        self
    }

    /// The durability of commits that do not set their own. Default [`Durability::Disk`].
    pub fn durability(mut self, durability: Durability) -> Self {
        self.durability = durability;
        self
    }

    /// When the checksums of values are verified. Default [`VerifyReads::FirstTouch`]. Once a server has
    /// started on the open store, [`VerifyReads::Always`] applies until the close.
    pub fn verify_reads(mut self, verify: VerifyReads) -> Self {
        self.verify_reads = ReadPolicy::new(verify);
        self
    }

    /// Compresses the values that commits write and compactions move. The store records this as it records the
    /// retention, and [`Compression::None`] switches it off. Default: the recorded setting, or none.
    ///
    /// Short values shrink only in a compaction, which samples a dictionary from them. An idle store does that by
    /// itself, for all commits that have left the batch log.
    ///
    /// Each read expands a compressed value into memory of its own, [`Store::entry_info`](crate::Store::entry_info) too. Any open can
    /// read such values; versions of Pentad without this option refuse the store.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = Some(compression);
        self
    }

    /// Whether to create a missing store. Default yes.
    pub fn create(mut self, create: bool) -> Self {
        self.create = create;
        self
    }

    /// Lets any number of processes write to the store, if all of them set this option. Default no. Needs Unix.
    ///
    /// One of them, the *leader*, writes the log for all, so they share their syncs. Another one takes over
    /// when it ends. The leader's options decide compression, retention and maintenance, so give all processes
    /// the same options. A shared store refuses [`Batch::put_system_with`](crate::Batch::put_system_with).
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// let options = pentad_engine::Options::new().shared(true);
    /// let (one, other) = (options.open(dir.path())?, options.open(dir.path())?);
    /// one.increment("visits", 1)?;
    /// assert_eq!(other.increment("visits", 1)?, 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn shared(mut self, shared: bool) -> Self {
        self.shared = shared;
        self
    }

    /// Opens the store as [shared](Options::shared) if its current or last writer has done so, and alone
    /// otherwise. This suits tools that run beside any program. Default no.
    pub fn join_shared(mut self, join: bool) -> Self {
        self.join_shared = join;
        self
    }

    /// For a long run of a tool: like [`Options::join_shared`], but shares any store that can be shared, so
    /// that other writers can join meanwhile. If the store was not shared before, later tools do not count it
    /// as shared because of this run.
    #[doc(hidden)]
    pub fn admit_shared(mut self) -> Self {
        self.join_shared = true;
        self.admit_shared = true;
        self
    }

    /// Gets the warnings of this store's engine, instead of the channel of the process. An open warns of a writer in a
    /// shared folder, of a converted [size bound](Options::size_bound), and of an [alignment](Options::alignment) that
    /// the store lacks. A [compaction](crate::Store::compact) warns if a backup has held it back, a [scrub](Options::scrub)
    /// if it has found damage, the leader of a [shared](Options::shared) store if it refuses an older writer, and a drop
    /// if it cannot close the store.
    ///
    /// By default, a warning goes to the handler of `pentad_any::on_warning`, or else to the `log` crate. If no logger
    /// takes it, the process prints it to standard error. A process reports each warning of an open only once.
    pub fn on_warning(mut self, warn: fn(&str)) -> Self {
        self.on_warning = Some(warn);
        self
    }

    /// Reports a warning; see [`Options::on_warning`].
    pub(crate) fn warn(&self, kind: Warning, text: &str) {
        /// One bit for each kind of warning that this process has reported.
        static REPORTED_KINDS: AtomicU8 = AtomicU8::new(0);
        if let Some(warn) = self.on_warning {
            return warn(text);
        }
        // The other kinds would be the same at every open, or at every write of a refused process.
        let is_always_reported = matches!(kind, Warning::HeldLog | Warning::FailedClose | Warning::Damage);
        let bit = 1 << kind as u8;
        let was_reported = REPORTED_KINDS.fetch_or(bit, Ordering::AcqRel) & bit != 0;
        if is_always_reported || !was_reported {
            pentad_core::warnings::warn("pentad_engine", text);
        }
    }

    /// A thread that waits for a lock or a paused leader calls this function, and gives up if it returns `true`.
    #[doc(hidden)]
    pub fn interrupted_by(mut self, is_interrupted: fn() -> bool) -> Self {
        self.is_interrupted = is_interrupted;
        self
    }

    /// Lets the watches of a read-only store wait for a writer that has not started yet. By default they end
    /// with the last commit, unless a writer has run since the open.
    pub fn follow(mut self, follow: bool) -> Self {
        self.follow = follow;
        self
    }

    /// Whether the store compacts by itself when most of its sealed log is dead. Default yes.
    pub fn auto_compact(mut self, auto: bool) -> Self {
        self.auto_compact = auto;
        self
    }

    /// Whether the store puts cold entries into key order while it has few writes, so that ranges read
    /// neighbouring pages. Default yes, unless [`Options::auto_compact`] is off.
    ///
    /// A sort writes its entries twice, and a checkpoint. All sorts together write at most four bytes of
    /// entries for each byte that the store held at the open or has appended since. Entries stay in place if
    /// the [retention](Options::retention) covers them, if they are in order already, or if they have more
    /// than 2 KiB on average. Turn it off if you read no ranges.
    pub fn auto_sort(mut self, auto: bool) -> Self {
        self.auto_sort = auto;
        self
    }

    /// Writes a checkpoint of the indexes in the background after this many bytes of log, or after as many
    /// bytes as the last checkpoint has if that is more. An open then reads about that much of the log, plus
    /// the writes during one compaction and one checkpoint. Default 64 MiB; 0 writes a checkpoint whenever
    /// something was written, and [`u64::MAX`] never writes one.
    ///
    /// The inputs of a compaction stay on the disk until the next checkpoint. So a checkpoint is also due
    /// when those inputs take twice this size, when the writes pause, and after a requested compaction. A
    /// store that stays idle writes a checkpoint if the log has grown by 1/256 of this size. So does a close, which saves
    /// only the changes if they are few.
    ///
    /// A checkpoint takes about 25 bytes of disk per key, and twice that while the next one is written.
    pub fn checkpoint_bytes(mut self, bytes: u64) -> Self {
        self.checkpoint_bytes = bytes;
        self
    }

    /// The most memory for the ordered index, which has about 25 bytes per key, for deadlines and the history, and
    /// for the long lists of opens, merges, compactions and repairs. The rest lives in unnamed, mapped files
    /// beside the store, of which the system keeps the pages in use. Default: a sixteenth of the memory of
    /// the machine or its control group, at most 512 MiB; no limit for a store that is open for reading only.
    ///
    /// The limit does not cover the hash index (10 to 25 bytes per key), which lets a `get` go straight to
    /// its entry. Nor does it cover arrays below 1 MiB, some megabytes for the newest deadlines and older
    /// versions, and up to one bit per 16 bytes of the segments that were read.
    ///
    /// A reader shares the hash index of the checkpoint with other processes. If this option is set and that
    /// index is no larger, the reader makes a private copy, which is faster.
    ///
    /// The files need Linux and a file system that overwrites in place, such as ext4 or XFS. Elsewhere, and
    /// on a full disk, the index stays in memory, and
    /// [`Stats::upkeep_failures`](crate::Stats::upkeep_failures) says why it exceeds a limit that was set.
    ///
    /// | work | cost in a store that is larger than memory (`bench/README.md`) |
    /// | --- | --- |
    /// | a get | One page, or two if the hash index exceeds the memory. After an open, gets compete with the preload of that index. |
    /// | an overwrite | The page of the older version, and a search in the file of deadlines if it has one. |
    /// | a range, an export, a range delete, dropping a namespace | One page per row, until the idle store has sorted its rows. |
    /// | the sort after a large load | Writes each row twice, and takes several times as long as the load. Rows in the batch log stay unsorted, but the default retention gives up a bulk load. A new process first waits 20 s for each GB, at most a minute. After an interruption the sort goes on in halves, and then in quarters. |
    /// | an open | Reads the keys that expired meanwhile. Also one page per version replaced since the checkpoint. |
    /// | an open without a checkpoint | Reads the whole store: minutes for 100 million rows. `verify` needs about the same time and temporary space to compare the indexes. |
    /// | the first range | Reads a tenth of a byte per key. An estimate, or the read of an older version, first verifies about 13 bytes per key. |
    /// | a short run | Each written key reads about 7 KB of the hash index. When the runs have changed about 4 % of the keys, one of them rewrites the indexes. |
    /// | a reading command without a checkpoint | An estimated 75 bytes of memory per key. `--index-memory-bytes` lets it use files. |
    /// | `repair` | Holds the hash indexes of both stores. Give it `--index-memory-bytes` too. |
    pub fn index_memory_bytes(mut self, bytes: u64) -> Self {
        self.index_memory_bytes = Some(bytes);
        self
    }

    /// Verifies the checksums of the whole store in the background, again and again, and reads at most this
    /// many bytes per second. A pass begins at most once an hour. Default 0: no scrub.
    ///
    /// A pass that finds damage [warns](Options::on_warning), and [`Stats::scrub`](crate::Stats::scrub) has
    /// the findings. The scrub repairs nothing and makes no read fail. It reads with `pread`, so pages in the
    /// page cache are verified there and not on the disk. A store that is open for reading only is not
    /// scrubbed.
    pub fn scrub(mut self, bytes_per_second: u64) -> Self {
        self.scrub_bytes_per_second = bytes_per_second;
        self
    }

    /// Lowers the limit on the length of a key, in bytes.
    pub fn key_bytes_max(mut self, bytes: usize) -> Self {
        self.key_bytes_max = bytes.min(KEY_BYTES_MAX);
        self
    }

    /// Lowers the limit on the length of a value outside a stream, in bytes.
    pub fn value_bytes_max(mut self, bytes: u64) -> Self {
        self.value_bytes_max = bytes.min(VALUE_BYTES_MAX);
        self
    }

    /// How many bytes of commits can wait in the queue. Further commits wait for space; an empty queue
    /// accepts a commit of any size. Default 256 MiB.
    pub fn queue_bytes_max(mut self, bytes: u64) -> Self {
        self.queue_bytes_max = bytes;
        self
    }

    /// How long an open waits while another process or handle has the store open. After that it fails with
    /// [`ErrorKind::Locked`]. `verify`, `repair` and backup directories wait as long. Default 0: fail at
    /// once.
    ///
    /// Waiting opens are not queued: the first one that tries after the close gets the store.
    ///
    /// A write waits as long for the paused leader of a [shared](Options::shared) store, and at least 5 seconds.
    pub fn lock_timeout(mut self, time: Duration) -> Self {
        self.lock_timeout = time;
        self
    }

    /// The number of keys from which a range is deleted with one range tombstone instead of one tombstone per
    /// key. The result is the same. One range tombstone takes less memory and log for many keys; single
    /// tombstones need no cleanup in the background. Default 65,536, and at most 512 on a nearly full disk.
    pub fn range_tombstone_keys(mut self, keys: usize) -> Self {
        self.range_tombstone_keys = keys.clamp(1, BATCH_OPERATIONS_MAX);
        self
    }

    /// For tests: lowers the length above which a stream keeps its own file. With 0, the store has the files
    /// of version 0.1.2.
    #[doc(hidden)]
    pub fn stream_files_above(mut self, bytes: u64) -> Self {
        self.stream_files_above = bytes.min(COPIED_STREAM_BYTES_MAX);
        self
    }

    /// A commit copies a stream of up to this length into the log. A longer stream keeps its own file.
    pub(crate) fn copied_stream_bytes(&self) -> u64 {
        self.stream_files_above.min(self.segment_bytes / 2)
    }

    /// A stream of up to this length stays in memory until its commit. If an existing stream of this length
    /// has its own file, compaction packs it into a segment.
    pub(crate) fn short_stream_bytes(&self) -> u64 {
        SHORT_STREAM_BYTES_MAX.min(self.copied_stream_bytes() / 2)
    }

    /// Replaces the disk, the clock and the randomness of the operating system, for tests.
    pub fn environment(mut self, environment: Environment) -> Self {
        self.environment = environment;
        self
    }

    /// Fails if an option is out of its range.
    pub(crate) fn check(&self) -> Result<()> {
        if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&self.segment_bytes) {
            return Err(Error::new(
                ErrorKind::InvalidInput,
                format!("segment_bytes is {}; it must be between 4 KiB and 1 GiB", self.segment_bytes),
            ));
        }
        self.size_bound.map_or(Ok(()), SizeBound::check)
    }

    /// Repeats `attempt` while it fails with [`ErrorKind::Locked`], until `lock_timeout` has passed.
    pub(crate) fn while_locked<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let clock = &*self.environment.clock;
        let begun_ns = clock.monotonic_ns();
        let mut pause = LOCK_PAUSE_MIN;
        loop {
            let refused = match attempt() {
                Err(error) if error.kind() == ErrorKind::Locked => error,
                result => return result,
            };
            let waited = Duration::from_nanos(clock.monotonic_ns().saturating_sub(begun_ns));
            let time_left = self.lock_timeout.saturating_sub(waited);
            if time_left.is_zero() {
                return Err(self.with_wait_time(refused));
            }
            clock.sleep(pause.min(time_left));
            pause = (pause * 2).min(LOCK_PAUSE_MAX);
        }
    }

    /// Adds the length of the wait to the last refusal, if there was a wait.
    fn with_wait_time(&self, refused: Error) -> Error {
        if self.lock_timeout.is_zero() {
            return refused;
        }
        Error::new(ErrorKind::Locked, format!("{refused} (waited {:?} for it)", self.lock_timeout))
    }
}
