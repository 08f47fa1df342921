//! Containers of simd-r-drive, written byte by byte as its versions write them.

use pentad_engine::key_hash;

#[derive(Clone, Debug)]
pub(crate) struct Container {
    pub(crate) bytes: Vec<u8>,
    alignment: usize,
}

impl Container {
    /// An empty one. Versions since 0.15 align payloads to 64 bytes, 0.14 to 16, earlier ones not at all.
    pub(crate) fn new(alignment: usize) -> Self {
        Self { bytes: Vec::new(), alignment }
    }

    pub(crate) fn put(&mut self, key: impl AsRef<[u8]>, payload: impl AsRef<[u8]>) -> &mut Self {
        let previous = self.bytes.len();
        self.bytes.resize(previous.next_multiple_of(self.alignment), 0);
        self.entry(key.as_ref(), payload.as_ref(), previous)
    }

    pub(crate) fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.entry(key.as_ref(), &[0], self.bytes.len())
    }

    fn entry(&mut self, key: &[u8], payload: &[u8], previous: usize) -> &mut Self {
        self.bytes.extend_from_slice(payload);
        self.bytes.extend_from_slice(&key_hash(key).to_le_bytes());
        self.bytes.extend_from_slice(&(previous as u64).to_le_bytes());
        self.bytes.extend_from_slice(&crc32fast::hash(payload).to_le_bytes());
        self
    }
}
