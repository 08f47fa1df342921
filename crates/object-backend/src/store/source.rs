//! `Source`: the rows that a writer or a reader sees.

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
    pub(super) state: State,
    /// The error of a reader's last refresh.
    pub(super) failure: Option<Error>,
    /// The writer's next write, which readers may see already.
    pub(super) in_flight: Option<InFlight>,
}

/// The rows of a store. They never change.
#[derive(Clone)]
pub(crate) enum Source {
    /// The rows after a commit.
    Snapshot(Arc<DbSnapshot>),
    /// The rows of a replica, which is not refreshed while a source refers to it.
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
