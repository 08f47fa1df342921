//! The requests and results of a place, whether it is a store or a cluster.

use std::borrow::Cow;
use std::ops::Bound;

use bytes::Bytes;
use pentad_engine::{Expiry, StagedStream, Timestamp};

/// Bounds of keys.
pub(crate) type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// One operation of a commit.
#[derive(Debug)]
pub(crate) enum Change<'a> {
    Put {
        key: Cow<'a, [u8]>,
        value: Content,
        expiry: Expiry,
    },
    /// Stores a value under the hash of a key that is not known.
    PutHashed {
        hash: u64,
        value: Content,
    },
    /// Stores a value, and deletes the one that was stored under the hash of the key alone.
    PutNamed {
        key: Cow<'a, [u8]>,
        value: Content,
    },
    Delete {
        key: Cow<'a, [u8]>,
    },
    DeleteRange {
        bounds: Bounds,
    },
    DeletePrefix {
        prefix: Cow<'a, [u8]>,
    },
    Increment {
        key: Cow<'a, [u8]>,
        by: i64,
    },
    SetExpiry {
        key: Cow<'a, [u8]>,
        expiry: Expiry,
    },
    Rename {
        from: Cow<'a, [u8]>,
        to: Cow<'a, [u8]>,
    },
}

/// A value to be committed.
#[derive(Debug)]
pub(crate) enum Content {
    /// In memory.
    Bytes(Bytes),
    /// In a stream segment of the store that the commit writes to.
    Staged(StagedStream),
    /// In the bucket of the store that the commit writes to.
    #[cfg_attr(not(feature = "object"), expect(dead_code, reason = "this build opens no bucket"))]
    Uploaded(crate::bucket::Upload),
}

impl From<Vec<u8>> for Content {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Bytes(bytes.into())
    }
}

/// The result of a commit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Done {
    /// Whether the conditions held.
    pub(crate) applied: bool,
    pub(crate) sequence: Option<u64>,
    pub(crate) deleted: u64,
    pub(crate) renewed: u64,
    pub(crate) counter: Option<i64>,
}

/// The metadata of an entry, without its value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Info {
    /// The commit that wrote it.
    pub(crate) sequence: u64,
    /// The commit that created the key; `None` if unknown.
    pub(crate) created: Option<u64>,
    /// The number of versions since then; `None` if unknown.
    pub(crate) versions: Option<u32>,
    /// Length of the value.
    pub(crate) bytes: u64,
    /// CRC-32 of the value.
    pub(crate) checksum: u32,
    pub(crate) deadline: Option<Timestamp>,
}
