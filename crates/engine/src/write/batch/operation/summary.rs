//! `Summary`: the counts and flags that each append to a batch updates.

/// Facts about the whole batch. They are kept up to date, so that nobody has to iterate over the operations.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Summary {
    /// Bytes of the keys and values of the operations. A stream counts only if it waits in memory.
    pub(crate) bytes: u64,
    /// Bytes of the keys in conditions, and of the values to compare with.
    pub(crate) condition_bytes: u64,
    /// The longest key of an operation, in bytes.
    pub(crate) longest_key: usize,
    /// The longest value that is not a stream, in bytes.
    pub(crate) longest_value: u64,
    /// How many operations only switch the keyspace.
    pub(crate) keyspace_switches: usize,
    /// How many puts under a key are plain: their value is `Content::Copied` or `Content::Bytes`, and they
    /// keep no deadline. A batch of plain puts alone can take the fast path of the evaluation.
    pub(super) plain_puts: usize,
    /// How many operations put a value under a hash.
    pub(crate) hash_puts: usize,
    pub(super) plain_hash_puts: usize,
    /// Bytes of the keys, hashes and values of the plain puts.
    pub(crate) plain_bytes: u64,
    /// How many puts are in namespaces. `None` unless their full keys are prepared.
    pub(crate) named_puts: Option<usize>,
    pub(crate) deletes: usize,
    /// Whether the user has named a system entry with a reserved key, which begins with `pentad/`.
    pub(crate) is_reserved: bool,
    /// Whether a value is a stream with a file of its own.
    pub(crate) has_stream_file: bool,
    /// Whether a stream was written without the lock of the store, so that the process with the lock must
    /// copy it.
    pub(in crate::write::batch) has_spool: bool,
    /// Whether an operation or a condition covers a range of keys or a whole namespace.
    pub(crate) has_ranges: bool,
    /// Whether a value is a `StoredValue::Shared`, to which the commit may link instead of copying it.
    pub(crate) has_shared: bool,
    /// Whether an operation or condition reads the current state of the store. A delete does, because only a
    /// live key gets a tombstone.
    pub(crate) reads_state: bool,
    /// Whether an operation may have a value outside the buffer, which has to be dropped.
    pub(super) owns_values: bool,
    /// Whether an operation keeps the deadline of its key.
    pub(crate) keeps_deadlines: bool,
}

impl Summary {
    /// Counts a plain put under a key, with the `bytes` of its key and its value.
    #[inline]
    pub(super) fn note_plain_put(&mut self, bytes: usize) {
        self.plain_puts += 1;
        self.plain_bytes += bytes as u64;
    }

    /// Counts plain puts under keys, and also their `bytes` and their longest key and value.
    #[inline]
    pub(super) fn note_plain_puts(
        &mut self,
        count: usize,
        bytes: usize,
        longest_key: usize,
        longest_value: usize,
    ) {
        self.plain_puts += count;
        self.plain_bytes += bytes as u64;
        self.bytes += bytes as u64;
        self.longest_key = self.longest_key.max(longest_key);
        self.longest_value = self.longest_value.max(longest_value as u64);
    }
}
