//! Checks that every store must pass, whatever was done to it.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use pentad_engine::{Options, Store};

/// The rows of a store.
pub(crate) type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// Reads everything with `pread`. Accepts nothing but an unfinished write at the end, and returns whether
/// there is one.
pub(crate) fn verify(path: &Path, context: &str) -> bool {
    let report = pentad_engine::verify(path, &Options::new(), &mut |_| {})
        .unwrap_or_else(|error| panic!("{context}: verify: {error}"));
    assert!(report.damage.is_empty(), "{context}: damage: {:?}", report.damage);
    report.torn_tail.is_some()
}

/// Opens a store for writing, which must always be possible. It does not compact, because [`no_orphans`]
/// would take an unfinished output for an orphan.
pub(crate) fn open(path: &Path, options: &Options, context: &str) -> Store {
    options
        .clone()
        .create(false)
        .auto_compact(false)
        .auto_sort(false)
        .open(path)
        .unwrap_or_else(|error| panic!("{context}: open: {error}"))
}

/// All rows, with their values verified.
pub(crate) fn rows(store: &Store, prefix: &str, context: &str) -> Rows {
    let row = |row: pentad_engine::Result<(_, _)>| {
        let (key, value): (bytes::Bytes, pentad_engine::Value) =
            row.unwrap_or_else(|error| panic!("{context}: reading the rows of {prefix:?}: {error}"));
        (key.to_vec(), value.to_vec())
    };
    store.prefix(prefix).map(row).collect()
}

/// Checks that the store has no unreferenced files, which a writer must have removed at open.
pub(crate) fn no_orphans(store: &Store, context: &str) {
    let stats = store.stats();
    let names: Vec<String> = fs::read_dir(store.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    let segments = |endings: &[&str]| {
        let of_kind = names.iter().filter(|name| endings.iter().any(|ending| name.ends_with(ending)));
        u64::try_from(of_kind.count()).unwrap()
    };
    assert_eq!(segments(&[".log", ".compacted"]), stats.segments, "{context}: {names:?}");
    assert_eq!(segments(&[".stream"]), stats.stream_segments, "{context}: {names:?}");
    assert_eq!(segments(&[".new"]), 0, "{context}: {names:?}");
}

/// Describes the first difference between two sets of rows; `None` if they are equal.
pub(crate) fn difference(expected: &Rows, found: &Rows) -> Option<String> {
    let describe = |rows: &Rows, key: &[u8]| match rows.get(key) {
        Some(value) => {
            format!(
                "{} bytes beginning {:?}",
                value.len(),
                value[..value.len().min(24)].escape_ascii().to_string()
            )
        }
        None => "nothing".to_owned(),
    };
    let key = expected.keys().chain(found.keys()).find(|key| expected.get(*key) != found.get(*key))?;
    Some(format!(
        "{} holds {}, expected {}",
        key.escape_ascii(),
        describe(found, key),
        describe(expected, key)
    ))
}
