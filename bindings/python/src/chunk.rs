//! A buffer of rows for Python. Filling it needs no interpreter, and draining it needs no disk.

/// The size of the first chunk, in rows. It is small because most ranges are short.
const ROWS_FIRST: usize = 16;
const ROWS_MAX: usize = 1024;
/// A chunk with this many bytes is full.
const BYTES_MAX: usize = 256 << 10;

/// Rows, stored contiguously in one buffer.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    bytes: Vec<u8>,
    /// The ends of the key and the value of each row.
    ends: Vec<(usize, usize)>,
    taken: usize,
    rows_max: usize,
}

impl Chunk {
    /// Clears the chunk and raises its row limit.
    pub(crate) fn begin(&mut self) {
        self.bytes.clear();
        self.ends.clear();
        self.taken = 0;
        self.rows_max = (self.rows_max * 4).clamp(ROWS_FIRST, ROWS_MAX);
    }

    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) {
        self.bytes.extend_from_slice(key);
        let key_end = self.bytes.len();
        self.bytes.extend_from_slice(value);
        self.ends.push((key_end, self.bytes.len()));
    }

    pub(crate) fn is_full(&self) -> bool {
        self.ends.len() >= self.rows_max || self.bytes.len() >= BYTES_MAX
    }

    /// Whether every row was taken.
    pub(crate) fn is_taken(&self) -> bool {
        self.taken == self.ends.len()
    }

    /// The next row.
    pub(crate) fn take(&mut self) -> Option<(&[u8], &[u8])> {
        let &(key_end, value_end) = self.ends.get(self.taken)?;
        let start = self.taken.checked_sub(1).map_or(0, |last| self.ends[last].1);
        self.taken += 1;
        Some((&self.bytes[start..key_end], &self.bytes[key_end..value_end]))
    }

    pub(crate) fn last_key(&self) -> Option<&[u8]> {
        let last = self.ends.len().checked_sub(1)?;
        let start = last.checked_sub(1).map_or(0, |before| self.ends[before].1);
        Some(&self.bytes[start..self.ends[last].0])
    }
}
