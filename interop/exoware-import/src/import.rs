//! Rebuilds the rows and the batch log of a source, commit by commit.
//!
//! Invariants:
//! - Every retained batch keeps its sequence, so the cursors of subscribers stay valid. Rows that no retained
//!   batch has written travel in the commits before the oldest one, which are then pruned.
//! - The store appears under its name only when it is compared with the source and durable.

use std::collections::HashSet;
use std::fs::{self, File};
use std::path::Path;

use bytes::Bytes;
use pentad_engine::{Batch, Durability, Options, Retention, Sequence, Store, escape_key};

/// The size of a commit of older rows, if there are enough sequences.
const COMMIT_BYTES: usize = 1 << 20;

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Keys and values.
pub type Rows = Vec<(Bytes, Bytes)>;

/// The reads of an engine. They may block.
pub trait Source {
    /// The newest sequence.
    fn sequence(&self) -> u64;
    /// The oldest retained sequence.
    fn oldest_batch(&self) -> Result<Option<u64>, String>;
    /// The pairs of a retained batch.
    fn batch(&self, sequence: u64) -> Result<Option<Rows>, String>;
    /// Whether `key` has a value now.
    fn contains(&self, key: &Bytes) -> Result<bool, String>;
    /// Some of the first rows from `start` on, ascending; none only at the end.
    fn page(&self, start: Bytes) -> Result<Rows, String>;
}

/// Creates a store at `path` with the contents of `source`, and returns the number of rows.
///
/// # Errors
///
/// `path` exists, either side fails, or the source changes meanwhile.
pub fn import(source: &impl Source, path: &Path) -> Result<u64, String> {
    create(source, path).map_err(|error| format!("cannot import into {}: {error}", path.display()))
}

fn create(source: &impl Source, path: &Path) -> Fallible<u64> {
    let path = std::path::absolute(path)?;
    let (false, Some(parent)) = (path.try_exists()?, path.parent()) else {
        return Err("it exists already; name a new directory".into());
    };
    let staging = tempfile::Builder::new().prefix("pentad-import-").tempdir_in(parent)?;
    let staged = staging.path().join("store");
    let store = Options::new().retention(Retention::All).durability(Durability::Os).open(&staged)?;
    let newest = source.sequence();
    let oldest = source.oldest_batch()?.unwrap_or(newest + 1);
    copy_older_rows(source, &store, oldest, newest)?;
    for sequence in oldest..=newest {
        replay(source, &store, sequence)?;
    }
    let rows = compare(source, &store)?;
    store.close()?;
    fs::rename(staged, &path)?;
    File::open(parent)?.sync_all()?;
    Ok(rows)
}

/// Uses up the sequences before `oldest`.
fn copy_older_rows(source: &impl Source, store: &Store, oldest: u64, newest: u64) -> Fallible {
    let commits = oldest.saturating_sub(1);
    if commits == 0 {
        return Ok(());
    }
    let mut logged = HashSet::new();
    for sequence in oldest..=newest {
        logged.extend(source.batch(sequence)?.iter().flatten().map(|(key, _)| key.to_vec()));
    }
    let mut older = 0_u64;
    for_each_row(source, |key, _| {
        older += u64::from(!logged.contains(key));
        Ok(())
    })?;
    let rows_min = usize::try_from(older.div_ceil(commits))?;
    let (mut batch, mut bytes) = (Batch::new(), 0);
    for_each_row(source, |key, value| {
        if !logged.contains(key) {
            batch.put(key, value);
            bytes += key.len() + value.len();
        }
        if bytes >= COMMIT_BYTES && batch.len() >= rows_min {
            store.commit(std::mem::take(&mut batch))?;
            bytes = 0;
        }
        Ok(())
    })?;
    while store.sequence().0 < commits {
        batch.always();
        store.commit(std::mem::take(&mut batch))?;
    }
    store.prune(Sequence(oldest))?;
    Ok(())
}

/// Commits one batch. A sequence that a failed write has left unused becomes an empty batch.
fn replay(source: &impl Source, store: &Store, sequence: u64) -> Fallible {
    let mut batch = Batch::new();
    batch.always();
    for (key, value) in source.batch(sequence)?.into_iter().flatten() {
        batch.put(&key, value);
        // exoware does not log deletes. The pair of a pruned key stays in the log only.
        if !source.contains(&key)? {
            batch.delete(&key);
        }
    }
    store.commit(batch)?;
    Ok(())
}

/// Returns the number of rows if both sides have the same.
fn compare(source: &impl Source, store: &Store) -> Fallible<u64> {
    const ADVICE: &str = "stop all writers of the source, and import again";
    let mut rows = 0;
    for_each_row(source, |key, value| {
        rows += 1;
        if store.get(key)?.as_deref() != Some(value) {
            return Err(format!("the key {} differs from the batch log; {ADVICE}", escape_key(key)).into());
        }
        Ok(())
    })?;
    if (rows, source.sequence()) != (store.len(), store.sequence().0) {
        return Err(format!("the source has changed; {ADVICE}").into());
    }
    Ok(rows)
}

fn for_each_row(source: &impl Source, mut visit: impl FnMut(&[u8], &[u8]) -> Fallible) -> Fallible {
    let mut rows = source.page(Bytes::new())?;
    while let Some((last, _)) = rows.last() {
        rows.iter().try_for_each(|(key, value)| visit(key, value))?;
        rows = source.page([&last[..], &[0]].concat().into())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seven large rows and an empty log at this sequence, in pages of two.
    struct Pruned(u64);

    impl Source for Pruned {
        fn sequence(&self) -> u64 {
            self.0
        }

        fn oldest_batch(&self) -> Result<Option<u64>, String> {
            Ok(None)
        }

        fn batch(&self, _: u64) -> Result<Option<Rows>, String> {
            Ok(None)
        }

        fn contains(&self, key: &Bytes) -> Result<bool, String> {
            Ok(matches!(key[..], [0..7]))
        }

        fn page(&self, start: Bytes) -> Result<Rows, String> {
            let keys = (0..7).map(|byte| Bytes::from(vec![byte])).filter(|key| *key >= start);
            Ok(keys.take(2).map(|key| (key, vec![1; COMMIT_BYTES].into())).collect())
        }
    }

    #[test]
    fn older_rows_fit_into_any_number_of_sequences() {
        for sequence in [1, 3, 7, 100] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("new");
            assert_eq!(import(&Pruned(sequence), &path), Ok(7));
            assert!(import(&Pruned(1), &path).unwrap_err().contains("exists already"));
            let store = Store::open(path).unwrap();
            assert_eq!((store.len(), store.sequence().0, store.oldest_batch()), (7, sequence, None));
        }
    }

    #[test]
    fn rows_that_no_batch_explains_fail_the_import_and_leave_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let error = import(&Pruned(0), &directory.path().join("new")).unwrap_err();
        assert!(error.contains("stop all writers"), "{error}");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    }
}
