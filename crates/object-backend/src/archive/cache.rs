//! `ChunkCache`: the chunks that an archive has read or written last.
//!
//! A continuous backup reads the same few chunks in every round. Chunks never change, so no entry gets stale.

use std::collections::VecDeque;

use bytes::Bytes;

const BYTES_MAX: usize = 32 << 20;
const CHUNKS_MAX: usize = 128;

/// Chunks by name, the most recently used one first.
#[derive(Debug, Default)]
pub(super) struct ChunkCache(VecDeque<CachedChunk>);

#[derive(Debug)]
struct CachedChunk {
    name: String,
    bytes: Bytes,
}

impl ChunkCache {
    pub(super) fn get(&mut self, name: &str) -> Option<Bytes> {
        let position = self.0.iter().position(|cached| cached.name == name)?;
        let entry = self.0.remove(position)?;
        let bytes = entry.bytes.clone();
        self.0.push_front(entry);
        Some(bytes)
    }

    pub(super) fn insert(&mut self, name: &str, bytes: Bytes) {
        self.0.push_front(CachedChunk { name: name.to_owned(), bytes });
        while self.0.len() > CHUNKS_MAX || self.total_bytes() > BYTES_MAX {
            self.0.pop_back();
        }
    }

    fn total_bytes(&self) -> usize {
        self.0.iter().map(|cached| cached.bytes.len()).sum()
    }
}
