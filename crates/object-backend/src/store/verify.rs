//! Reads a whole store from its objects, and checks every checksum. `ObjectOptions::verify`, backups and
//! restores use this.
//!
//! 1. It reads the parts of SlateDB's tables that no scan reaches, such as the Bloom filters.
//! 2. It scans all rows. SlateDB checks the checksum of each block, and this file the checksum of each value.
//! 3. It compares the rows with each other. The number of entries must match the counters of the store. The
//!    batch log can refer to a value instead of copying it, and there must be one value for each such
//!    reference.
//!
//! Invariant: the check writes nothing, and uses no cache of an earlier reader.

use std::ops::Bound;

use object_store::{GetOptions, ObjectStoreExt as _};
use slatedb::{DbReader, IterationOrder, KeyValue, PathResolver};

use super::boundary::Boundary;
use super::layout::{self, Entry, EntryKey, Space, State, Stored, damaged};
use super::log::references_in;
use super::maintenance::Maintenance;
use super::reading::{self, unread};
use super::replica::Opener;
use crate::background::Threads;
use crate::error::{self, ErrorKind, Result};
use crate::location::Location;
use crate::options::{IfMissing, ObjectOptions};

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
        let location = Location::of_url(url, self, IfMissing::Fail)?;
        Threads::start(&location.name)?.background.wait(super::marker::read(&location)).map(drop)
    }

    /// Reads the store at `url` as of its last durable commit, and checks every checksum. Writes nothing.
    ///
    /// # Errors
    ///
    /// [`Damaged`](crate::ErrorKind::Damaged) for the first damaged or missing object, and the errors of
    /// [`ObjectOptions::open_snapshot`].
    pub fn verify(&self, url: impl AsRef<str>) -> Result<Verified> {
        let location = Location::of_url(url.as_ref(), self, IfMissing::Fail)?;
        Threads::start(&location.name)?.background.wait(async {
            super::marker::read(&location).await?;
            let verified = verify(&location).await?;
            check_compactions(&Maintenance::new(&location, self)).await?;
            Ok(verified)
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
    let mut counts = RowCounts::default();
    // The scan merges all tables, so it reads every index and every block.
    let all = (Bound::Unbounded, Bound::Unbounded);
    let mut scan = reading::scan(&*replica.rows, all, IterationOrder::Ascending).await?;
    while let Some(row) = scan.next().await.map_err(|error| unread(&error))? {
        counts.add_row(&row)?;
        // Only the rows of entries have an entry key as their key.
        let Ok(entry_key) = EntryKey::from_bytes(&row.key) else { continue };
        let entry = Entry::from_bytes(row.value)?;
        if checksum(&replica.rows, &entry.value).await? != entry.checksum {
            let sequence = entry.position.sequence;
            return Err(damaged(format!("a value of commit {sequence} does not match its checksum")));
        }
        counts.add_entry(entry_key.space(), &entry, &replica.state);
    }
    counts.check(&replica.state)?;
    let sequence = replica.state.sequence;
    replica.close().await?;
    Ok(Verified { sequence, tables, entries: counts.entries, bytes: counts.bytes })
}

/// The totals of a scan of all rows.
#[derive(Default)]
struct RowCounts {
    bytes: u64,
    /// The entries of all namespaces.
    entries: u64,
    /// The entries outside namespaces.
    main_entries: u64,
    /// The references in the batch log.
    references: u64,
    /// The values that exist for those references: in entries, or in rows `OLD_VALUE` once the entry is gone.
    referenced_values: u64,
}

impl RowCounts {
    fn add_row(&mut self, row: &KeyValue) -> Result<()> {
        self.bytes += (row.key.len() + row.value.len()) as u64;
        match row.key.first() {
            Some(&layout::LOG) => {
                // The key ends with the number of this part of the commit.
                let is_first_part = row.key.ends_with(&0_u32.to_be_bytes());
                self.references += references_in(row.value.clone(), is_first_part)?;
            }
            Some(&layout::OLD_VALUE) => self.referenced_values += 1,
            _ => {}
        }
        Ok(())
    }

    fn add_entry(&mut self, space: Space, entry: &Entry, state: &State) {
        self.entries += 1;
        if space == Space::OWN {
            self.main_entries += 1;
        }
        // An entry keeps its flag after its commit has left the batch log.
        let is_commit_retained = entry.position.sequence >= state.oldest;
        if entry.is_referenced && is_commit_retained {
            self.referenced_values += 1;
        }
    }

    /// Compares the totals with each other, and with the counters of the store.
    fn check(&self, state: &State) -> Result<()> {
        let Self { main_entries, references, referenced_values, .. } = *self;
        if references != referenced_values {
            let text = format!("the batch log refers to {references} values, but {referenced_values} exist");
            return Err(damaged(text));
        }
        if main_entries != state.entries {
            return Err(damaged(format!(
                "the store has {main_entries} entries, but counts {}",
                state.entries
            )));
        }
        Ok(())
    }
}

/// Reads the plan of the compactor. It holds no data, but no compaction runs while it is damaged.
async fn check_compactions(maintenance: &Maintenance) -> Result<()> {
    Boundary::COMPACTIONS.check(&maintenance.location, None).await?;
    let admin = maintenance.admin()?;
    let error_context = "cannot read the plan of the compactor";
    match maintenance.watchdog.call(error_context, admin.read_compactions(None)).await {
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
        let end = start.saturating_add(table.info.filter_len);
        let download = location.objects.get_range(&path, start..end).await;
        let filter = download.map_err(|error| error::of_needed_object(&path, &error))?;
        if !ends_with_checksum(&filter) {
            return Err(damaged(format!("the filter of the table {path} does not match its checksum")));
        }
    }
    Ok(manifest.all_sst_views().count() as u64)
}

/// Whether the last four bytes of `filter` are the big-endian CRC-32 of the bytes before them.
fn ends_with_checksum(filter: &[u8]) -> bool {
    filter.split_last_chunk().is_some_and(|(bytes, sum)| crc32fast::hash(bytes).to_be_bytes() == *sum)
}

/// Reads each encrypted table from its index to its end, which no scan reaches. The read authenticates the
/// bytes.
async fn authenticate_ends(location: &Location, rows: &DbReader) -> Result<()> {
    let manifest = rows.manifest();
    let paths = PathResolver::new(location.prefix.clone(), &manifest);
    for table in manifest.all_sst_views().map(|view| &view.sst) {
        let path = paths.sst_path(&table.id);
        let end = GetOptions::new().with_range(Some(table.info.index_offset..));
        location
            .objects
            .get_opts(&path, end)
            .await
            .map_err(|error| error::of_needed_object(&path, &error))?;
    }
    Ok(())
}

/// Computes the CRC-32 of a value. It reads a long value piece by piece.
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
