//! Reads a whole store from its objects, and checks every checksum.
//!
//! Invariant: the check writes nothing, and uses no cache of an earlier reader.

use std::ops::Bound;

use object_store::{GetOptions, ObjectStoreExt as _};
use slatedb::{DbReader, IterationOrder, PathResolver};

use super::boundary::Boundary;
use super::layout::{self, Entry, EntryKey, Space, Stored, damaged};
use super::log::references_in;
use super::maintenance::Maintenance;
use super::reading::{self, unread};
use super::replica::Opener;
use crate::background::Threads;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::ObjectOptions;

/// The contents of an intact store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verified {
    /// The last commit.
    pub sequence: u64,
    /// The number of tables.
    pub tables: u64,
    /// The entries of all namespaces, including expired and dropped ones that are not removed yet.
    pub entries: u64,
    /// The length of all rows.
    pub bytes: u64,
}

impl ObjectOptions {
    /// Fails unless `url` has a store that these options open.
    #[doc(hidden)]
    pub fn check_store(&self, url: &str) -> Result<()> {
        let location = Location::of_url(url, self, false)?;
        Threads::start(&location.name)?.background.wait(super::marker::read(&location)).map(drop)
    }

    /// Reads the store at `url` as of its last durable commit, and checks every checksum. Writes nothing.
    ///
    /// # Errors
    ///
    /// [`Damaged`](crate::ErrorKind::Damaged) for the first damaged or missing object, and the errors of
    /// [`ObjectOptions::open_snapshot`].
    pub fn verify(&self, url: impl AsRef<str>) -> Result<Verified> {
        let location = Location::of_url(url.as_ref(), self, false)?;
        Threads::start(&location.name)?.background.wait(async {
            super::marker::read(&location).await?;
            let verified = verify(&location).await?;
            check_compactions(&Maintenance::new(&location, self)).await.map(|()| verified)
        })
    }
}

/// Checks all rows of the store at `location`, and compares them with its counters.
pub(super) async fn verify(location: &Location) -> Result<Verified> {
    let replica = Opener::fixed(location).open().await?;
    let tables = check_filters(location, &replica.rows).await?;
    if location.encrypted.is_some() {
        authenticate_ends(location, &replica.rows).await?;
    }
    let mut verified = Verified { sequence: replica.state.sequence, tables, ..Verified::default() };
    let mut main_entries = 0;
    // The references in the batch log, and the values that exist for them.
    let mut references = 0;
    let mut referenced = 0;
    // The scan merges all tables, so it reads every index and every block.
    let all = (Bound::Unbounded, Bound::Unbounded);
    let mut rows = reading::scan(&*replica.rows, all, IterationOrder::Ascending).await?;
    while let Some(row) = rows.next().await.map_err(|error| unread(&error))? {
        verified.bytes += (row.key.len() + row.value.len()) as u64;
        match row.key.first() {
            Some(&layout::LOG) => {
                let is_first_part = row.key.ends_with(&[0; 4]);
                references += references_in(row.value.clone(), is_first_part)?;
            }
            Some(&layout::OLD_VALUE) => referenced += 1,
            _ => {}
        }
        // Only the rows of entries have an entry key as their key.
        let Ok(entry_key) = EntryKey::from_bytes(&row.key) else { continue };
        let entry = Entry::from_bytes(row.value)?;
        if checksum(&replica.rows, &entry.value).await? != entry.checksum {
            let sequence = entry.position.sequence;
            return Err(damaged(format!("a value of commit {sequence} does not match its checksum")));
        }
        verified.entries += 1;
        referenced += u64::from(entry.is_referenced && entry.position.sequence >= replica.state.oldest);
        main_entries += u64::from(entry_key.space() == Space::OWN);
    }
    if references != referenced {
        return Err(damaged(format!("the batch log refers to {references} values, but {referenced} exist")));
    }
    if main_entries != replica.state.entries {
        return Err(damaged(format!(
            "the store has {main_entries} entries, but counts {}",
            replica.state.entries
        )));
    }
    replica.close().await?;
    Ok(verified)
}

/// Reads the plan of the compactor. It holds no data, but no compaction runs while it is damaged.
async fn check_compactions(maintenance: &Maintenance) -> Result<()> {
    Boundary::COMPACTIONS.check(&maintenance.location, None).await?;
    let admin = maintenance.admin();
    let doing = "cannot read the plan of the compactor";
    match maintenance.watchdog.call(doing, admin.read_compactions(None)).await {
        Err(error) if matches!(error.kind(), ErrorKind::Damaged | ErrorKind::InvalidInput) => {
            Err(damaged(format!(
                "{error}; no data is lost: stop the writer, and move the newest object in compactions/ away, \
                 and also gc/compactions.boundary if it exists"
            )))
        }
        read => read.map(drop),
    }
}

/// Checks the Bloom filters, which no scan reads. Returns the number of tables.
async fn check_filters(location: &Location, rows: &DbReader) -> Result<u64> {
    let manifest = rows.manifest();
    let paths = PathResolver::new(location.prefix.clone(), &manifest);
    for table in manifest.all_sst_views().map(|view| &view.sst).filter(|table| table.info.filter_len > 0) {
        let path = paths.sst_path(&table.id);
        let start = table.info.filter_offset;
        let filter =
            location.objects.get_range(&path, start..start.saturating_add(table.info.filter_len)).await;
        let filter = filter.map_err(|error| Error::needed(&path, &error))?;
        if filter.split_last_chunk().is_none_or(|(bytes, sum)| crc32fast::hash(bytes).to_be_bytes() != *sum) {
            return Err(damaged(format!("the filter of the table {path} does not match its checksum")));
        }
    }
    Ok(manifest.all_sst_views().count() as u64)
}

/// Reads each table from its index to its end, which no scan reaches.
async fn authenticate_ends(location: &Location, rows: &DbReader) -> Result<()> {
    let manifest = rows.manifest();
    let paths = PathResolver::new(location.prefix.clone(), &manifest);
    for table in manifest.all_sst_views().map(|view| &view.sst) {
        let path = paths.sst_path(&table.id);
        let end = GetOptions::new().with_range(Some(table.info.index_offset..));
        location.objects.get_opts(&path, end).await.map_err(|error| Error::needed(&path, &error))?;
    }
    Ok(())
}

async fn checksum(rows: &DbReader, value: &Stored) -> Result<u32> {
    let mut pieces = match value {
        Stored::Inline(bytes) => return Ok(crc32fast::hash(bytes)),
        Stored::Long(long) => reading::pieces(rows, *long).await?,
    };
    let mut checksum = crc32fast::Hasher::new();
    while let Some((_, piece)) = reading::next(&mut pieces).await? {
        checksum.update(&piece);
    }
    Ok(checksum.finalize())
}
