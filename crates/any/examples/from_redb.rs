//! Copies a table and a multimap from redb. `docs/guide/coming-from.md` has the steps.

use pentad_any::{Batch, BatchTables, Bytes, Store, TableDefinition};
use redb::{ReadableDatabase, ReadableMultimapTable, ReadableTable};

const OLD_FILES: redb::TableDefinition<u64, &[u8]> = redb::TableDefinition::new("files");
const OLD_TAGS: redb::MultimapTableDefinition<&str, u64> = redb::MultimapTableDefinition::new("tags");
const FILES: TableDefinition<u64, Bytes> = TableDefinition::new("files").raw();
const TAGS: TableDefinition<(&str, u64), ()> = TableDefinition::new("tags");

fn copy(old: &redb::Database, store: &Store) -> anyhow::Result<()> {
    let old = old.begin_read()?;
    let mut batch = Batch::new();
    for row in old.open_table(OLD_FILES)?.iter()? {
        let (id, file) = row?;
        batch.table(FILES).put_ref(id.value(), file.value())?; // `put` for numbers and other owned values
        commit_if_full(store, &mut batch)?;
    }
    for row in old.open_multimap_table(OLD_TAGS)?.iter()? {
        let (tag, ids) = row?;
        for id in ids {
            batch.table(TAGS).put((tag.value(), id?.value()), ())?;
            commit_if_full(store, &mut batch)?;
        }
    }
    store.commit(batch)?;
    Ok(())
}

fn commit_if_full(store: &Store, batch: &mut Batch) -> anyhow::Result<()> {
    if batch.len() >= 1000 {
        store.commit(std::mem::take(batch))?;
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    // A sample. For your data, use `redb::Database::open(path)` and `Store::open(path)`.
    let directory = tempfile::tempdir()?;
    let old = redb::Database::create(directory.path().join("old.redb"))?;
    let sample = old.begin_write()?;
    sample.open_table(OLD_FILES)?.insert(7, &b"leaves"[..])?;
    sample.open_multimap_table(OLD_TAGS)?.insert("tea", 7)?;
    sample.commit()?;
    let store = Store::in_memory()?;

    copy(&old, &store)?;
    assert_eq!(store.table(FILES).get(7)?, Some("leaves".into()));
    assert!(store.table(TAGS).contains_key(("tea", 7))?);
    Ok(())
}
