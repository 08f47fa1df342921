//! [`SizeBound`]: the most bytes that the live entries of a store may take, and the options that set it.
//!
//! This file only defines the bound, its messages and its recorded form. The commit path enforces it, or the
//! leader in a cluster. At the bound, a *refusing* store fails the write, and an *evicting* store deletes its
//! oldest entries.
//!
//! Version 0.1.1 compared the bound with compressed bytes, and later versions count bytes without
//! compression. [`BoundConversion`] raises an old bound, so that the same data still fits.

use super::Options;
use crate::error::{Error, ErrorKind, Result};

/// The smallest bound. A smaller number was probably meant in another unit than bytes.
const BYTES_MIN: u64 = 64 << 10;
/// A small bound shortens the segments and the intervals between checkpoints, but not below this length.
const SCALED_BYTES_MIN: u64 = 1 << 20;

/// The most bytes that the live entries of a store may take, and what happens at that size.
///
/// The size counts the keys and values in all namespaces, without compression, and 12 bytes for each entry. It omits
/// older versions, garbage and the store's own records, so the store usually takes more space on the disk.
///
/// ```
/// use pentad_engine::{ErrorKind, Options, SizeBound};
///
/// let store = Options::new().size_bound(SizeBound::refusing(100_000)).open_in_memory()?;
/// store.put("first", vec![0; 60_000])?;
/// assert_eq!(store.put("second", vec![0; 60_000]).unwrap_err().kind(), ErrorKind::DiskFull);
///
/// let cache = Options::new().size_bound(SizeBound::evicting(100_000)).open_in_memory()?;
/// cache.put("first", vec![0; 60_000])?;
/// cache.put("second", vec![0; 60_000])?;
/// assert!(!cache.contains_key("first")?);
/// # Ok::<(), pentad_engine::Error>(())
/// ```
///
/// # At the bound
///
/// | write | result |
/// | --- | --- |
/// | adds more than it replaces and deletes | fails, and writes nothing |
/// | deletes, sets a deadline, or replaces a value by one of at most its length | works |
/// | creates a token | works, and counts towards the size |
/// | grants a lease of etcd, or records the type of a table | counts like a put; leases are still renewed, and still expire |
///
/// The leader of a cluster judges a write by its operations alone. It ignores conditions. It counts a put by
/// hash as a new entry, and sees no room in a range delete, a delete by hash or a dropped namespace of the same
/// write. Send those deletes first: a write of deletes alone always works.
///
/// A token that is limited to a prefix or a namespace gets the same error without the figures. Redis shows it
/// only the policy.
///
/// A cluster can exceed the bound a little, because a new leader does not know the writes that are still under
/// way. A stream or an upload is checked at its commit, after it has reached the disk.
///
/// # Tokens, leases and table types
///
/// The namespaces `pentad-tokens`, `etcd-leases`, `pentad-tables` and `pentad-feeds` count towards the size, and are never
/// evicted. Once they take three quarters of the bound, an evicting store refuses new leases, puts with a
/// lease, and new tables. The last quarter stays open for other puts. Each key with a lease takes twice its
/// length there, and about 40 bytes.
///
/// A limited token can put only well-formed records of its own tables into `pentad-tables`, and writes leases
/// only through the port of etcd.
///
/// If `pentad stats` shows that one of them is large, revoke the leases or delete the records. For example,
/// this command deletes the types of the tables whose names begin with `shop:`. Their rows stay, and a later
/// put records the type again:
///
/// ```text
/// pentad --endpoints $nodes --namespace pentad-tables del --prefix '\xffshop:'
/// ```
///
/// # Namespaces and uploads
///
/// The names of namespaces and unfinished uploads do not count towards the size. A limited token meets two
/// quotas instead, with the same kind of error as at the bound:
///
/// | the token cannot | once the whole store has |
/// | --- | --- |
/// | create a namespace | one namespace for each 4 KiB of the bound, and at least 1,000 |
/// | continue an upload | twice the bound in unfinished uploads, and at least 16 MiB |
///
/// The first quota concerns only a token with a prefix in all namespaces, which a program can grant and the
/// command cannot. Such a token must create its namespaces before a write of over 63 MiB, not within it. Each
/// node checks its own clients, so simultaneous calls on several nodes can exceed a quota.
///
/// # What a server reports
///
/// The status page warns once a refusing store has less than an eighth of its bound free. The store counts as
/// full when it has refused a write with less than that eighth, and less than 1 MiB, left. A shorter put may
/// still fit. After a refusal with more room, the page says "refuses large writes". A full server stays ready,
/// because clients must reach it to delete.
///
/// `INFO` and `CONFIG GET` call the policy `noeviction` or `allkeys-lru`. The latter is the nearest name that
/// Redis 7 has: here only a write counts as a use. The memory of the process is `used_memory_rss`.
///
/// In a cluster, the leader counts and logs the evictions, so add up the metric over all nodes. In a shared
/// directory, the server sees evictions and refusals only while its process leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeBound {
    bytes: u64,
    evicts: bool,
}

impl SizeBound {
    /// No bound. It removes the one that a store has recorded.
    pub const NONE: Self = Self::refusing(u64::MAX);

    /// A commit that would take the store beyond `bytes` fails with [`ErrorKind::DiskFull`]. Commits that add no
    /// data always work. An open refuses a bound below 64 KiB.
    pub const fn refusing(bytes: u64) -> Self {
        Self { bytes, evicts: false }
    }

    /// The store deletes the entries that were written longest ago, in ordinary commits, until a new commit fits.
    /// The order is approximate. It never evicts tokens, the leases of etcd or the types of tables. It refuses
    /// new leases and types once these records take three quarters of the bound.
    pub const fn evicting(bytes: u64) -> Self {
        Self { bytes, evicts: true }
    }

    /// The bound in bytes.
    pub const fn bytes(self) -> u64 {
        self.bytes
    }

    /// Whether the store evicts at the bound.
    pub const fn evicts(self) -> bool {
        self.evicts
    }

    /// The granularity of the bound. An eviction frees this many bytes more than the commit needs, and
    /// commits may add this many bytes between two measurements of the size.
    #[doc(hidden)]
    pub fn step_bytes(self) -> u64 {
        (self.bytes / 64).min(1 << 20)
    }

    /// The most bytes of an evicting store that may be protected from eviction, as leases and table types
    /// are. The last quarter of the bound always takes puts.
    #[doc(hidden)]
    pub fn protected_bytes_max(self) -> u64 {
        self.bytes / 4 * 3
    }

    /// The message for a write beyond [`Self::protected_bytes_max`].
    #[doc(hidden)]
    pub fn protected_refusal(self) -> String {
        format!(
            "the store has reached its size bound for leases and table types, which are never evicted and may take {} \
             bytes; nothing was written. Delete some of them, or raise the bound",
            self.protected_bytes_max()
        )
    }

    /// The message for a write that adds `added` bytes to a store of `size` bytes.
    #[doc(hidden)]
    pub fn refusal(self, size: u64, added: u64) -> String {
        let advice = if self.evicts {
            "Eviction cannot make that much room; raise the bound"
        } else {
            "Reads and deletes continue; delete entries, or raise the bound"
        };
        format!(
            "the store has reached its size bound of {} bytes: its entries take {size}, and the write adds \
             {added}; nothing was written. {advice}",
            self.bytes
        )
    }

    /// Fails if the bound is too small.
    pub(super) fn check(self) -> Result<()> {
        if self.bytes >= BYTES_MIN {
            return Ok(());
        }
        let text = format!("the size bound is {} bytes; it must be at least {BYTES_MIN}", self.bytes);
        Err(Error::new(ErrorKind::InvalidInput, text))
    }

    /// The form in which the settings of a store record the bound: its bytes, and a policy of 0 to refuse or
    /// 1 to evict.
    pub(crate) fn encode(self) -> [u64; 2] {
        [self.bytes, self.evicts.into()]
    }

    /// Reads the result of [`Self::encode`]. An unknown policy of a later version counts as refusing, because
    /// that loses no data.
    pub(crate) fn decode([bytes, policy]: [u64; 2]) -> Self {
        Self { bytes, evicts: policy == 1 }
    }
}

/// A bound of version 0.1.1, which counted compressed bytes, and the bound that has the same effect now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BoundConversion {
    pub(crate) former_bytes: u64,
    pub(crate) bytes: u64,
}

impl BoundConversion {
    /// Raises `bound` if it is the former bound. Any other bound stays as it is.
    pub(crate) fn apply(self, bound: SizeBound) -> SizeBound {
        if bound.bytes == self.former_bytes { SizeBound { bytes: self.bytes, ..bound } } else { bound }
    }
}

impl Options {
    /// Bounds the size of the live entries. The store records the bound as it records the retention, and
    /// [`SizeBound::NONE`] removes it. Default: the recorded bound, or none.
    ///
    /// Version 0.1.1 counted compressed bytes, so the first open of its compressed store raises the bound, and
    /// [warns](Options::on_warning). The former number then stands for the raised bound, until you state a third one.
    ///
    /// A bound below 512 MiB also lowers the defaults of [`Options::segment_bytes`] and [`Options::checkpoint_bytes`]
    /// to an eighth of it, or 1 MiB if that is more. The automatic retention is a quarter of a bound below 256 MiB.
    pub fn size_bound(mut self, bound: SizeBound) -> Self {
        let defaults = Self::new();
        let scaled = (bound.bytes / 8).max(SCALED_BYTES_MIN);
        // Only an option that still has its default is lowered.
        if self.segment_bytes == defaults.segment_bytes {
            self.segment_bytes = scaled.min(defaults.segment_bytes);
        }
        if self.checkpoint_bytes == defaults.checkpoint_bytes {
            self.checkpoint_bytes = scaled.min(defaults.checkpoint_bytes);
        }
        self.size_bound = Some(bound);
        self
    }

    /// For the command `pentad bound`: like [`Options::size_bound`], but the number is taken as it stands,
    /// even if it equals a bound of version 0.1.1 that was raised.
    #[doc(hidden)]
    pub fn literal_size_bound(mut self, bound: SizeBound) -> Self {
        self.is_bound_literal = true;
        self.size_bound(bound)
    }

    /// Counts the overhead of each entry on the disk towards an evicting bound: about 22 bytes, its key in the index, and
    /// 32 bytes for a deadline. A small store also keeps a smaller reserve while its disk has plenty of space. The files of
    /// an idle store then stay near the bound, however small its entries are.
    ///
    /// The overhead never refuses a write, so one large commit can exceed the bound by it. The store does not record this
    /// option. Default: false.
    pub fn count_overhead(mut self, count: bool) -> Self {
        self.count_overhead = count;
        self
    }

    /// For a replica: the store records its bound, but neither refuses nor evicts. Replicas measure different sizes,
    /// so their leader must decide before it proposes a write.
    #[doc(hidden)]
    pub fn without_size_checks(mut self) -> Self {
        self.checks_size = false;
        self
    }
}
