//! The sources of scripts by their SHA-1 digests, in memory. Clients send a script again after `NOSCRIPT`.

use std::sync::Mutex;

use bytes::Bytes;
use lru::LruCache;
use ring::digest::SHA1_FOR_LEGACY_USE_ONLY;

use crate::server::locked;

/// Beyond these limits, the cache evicts the least recently used scripts.
const BYTES_MAX: usize = 32 << 20;
const SCRIPTS_MAX: usize = 10_000;

#[derive(Clone)]
pub(super) struct Script {
    pub(super) digest: String,
    pub(super) source: Bytes,
}

/// The SHA-1 digest in lowercase hexadecimal digits.
pub(super) fn digest_of(bytes: &[u8]) -> String {
    format!("{:x}", Bytes::copy_from_slice(ring::digest::digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref()))
}

#[derive(Default)]
pub(crate) struct Cache(Mutex<Contents>);

struct Contents {
    /// The sources by their digests.
    sources: LruCache<String, Bytes>,
    /// The length of all sources together.
    bytes: usize,
}

impl Default for Contents {
    fn default() -> Self {
        Self { sources: LruCache::unbounded(), bytes: 0 }
    }
}

impl Cache {
    pub(crate) fn find(&self, digest: &str) -> Option<Bytes> {
        locked(&self.0).sources.get(digest).cloned()
    }

    pub(super) fn add(&self, Script { digest, source }: &Script) {
        let Contents { sources, bytes } = &mut *locked(&self.0);
        let replaced = sources.put(digest.clone(), Bytes::copy_from_slice(source));
        if replaced.is_none() {
            *bytes += source.len();
        }
        while (*bytes > BYTES_MAX || sources.len() > SCRIPTS_MAX)
            && let Some((_, evicted)) = sources.pop_lru()
        {
            *bytes -= evicted.len();
        }
    }

    pub(crate) fn clear(&self) {
        *locked(&self.0) = Contents::default();
    }
}
