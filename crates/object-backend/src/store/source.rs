//! `Published` and `Source`: the visible state of a store, from which each view starts.
//!
//! The background task of a store sends a new [`Published`] on a watch channel after each write or refresh.
//! Its rows are a [`Source`], which hides whether the store was opened for writing or for reading.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use slatedb::config::{ReadOptions, ScanOptions};
use slatedb::{ByteRangeBounds, DbIterator, DbReadOps, DbReader, DbSnapshot, KeyValue};

use super::in_flight::InFlight;
use super::layout::State;
use crate::error::Error;

/// The visible state of a store.
#[derive(Clone)]
pub(super) struct Published {
    pub(super) rows: Source,
    /// The counters of the store in `rows`.
    pub(super) state: State,
    /// The error of a reader's last refresh. New views fail while it is set.
    pub(super) failure: Option<Error>,
    /// The write that the writer has begun and not yet published. Readers in other processes may see it
    /// already.
    pub(super) in_flight: Option<InFlight>,
}

/// The rows of a store. They never change.
#[derive(Clone)]
pub(crate) enum Source {
    /// In a writer: SlateDB's snapshot after a write.
    Snapshot(Arc<DbSnapshot>),
    /// In a reader: a reader of SlateDB, which is not refreshed while a source refers to it.
    Reader(Arc<DbReader>),
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Snapshot(_) => "Snapshot",
            Self::Reader(_) => "Reader",
        })
    }
}

#[async_trait]
impl DbReadOps for Source {
    async fn get_with_options<K: AsRef<[u8]> + Send>(
        &self,
        key: K,
        options: &ReadOptions,
    ) -> Result<Option<Bytes>, slatedb::Error> {
        match self {
            Self::Snapshot(rows) => rows.get_with_options(key, options).await,
            Self::Reader(rows) => rows.get_with_options(key, options).await,
        }
    }

    async fn get_key_value_with_options<K: AsRef<[u8]> + Send>(
        &self,
        key: K,
        options: &ReadOptions,
    ) -> Result<Option<KeyValue>, slatedb::Error> {
        match self {
            Self::Snapshot(rows) => rows.get_key_value_with_options(key, options).await,
            Self::Reader(rows) => rows.get_key_value_with_options(key, options).await,
        }
    }

    async fn scan_with_options<T>(
        &self,
        range: T,
        options: &ScanOptions,
    ) -> Result<DbIterator, slatedb::Error>
    where
        T: ByteRangeBounds + Send,
    {
        match self {
            Self::Snapshot(rows) => rows.scan_with_options(range, options).await,
            Self::Reader(rows) => rows.scan_with_options(range, options).await,
        }
    }
}
