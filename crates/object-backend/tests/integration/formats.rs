//! Opens and upgrades the stores in `tests/golden`.
//!
//! [`fill`] wrote them: format 1 at commit `9fa8959`, and each later one when it was new. Never write one again.

use std::fs;
use std::path::Path;

use pentad_keyspace::{Batch, Blocking, Bytes, ErrorKind, Expiry, Values};
use pentad_object_backend::{ObjectBackend, key_hash};
use pentad_testkit::copy_tree;
use pentad_traits::conformance::block_on;
use pentad_traits::{AsyncDataStoreReader as _, AsyncDataStoreWriter as _, StoreEngine as _};
use tempfile::TempDir;

use crate::service::options;
use crate::stores::{get, info, view};

const DEADLINE_NS: u64 = 9_000_000_000_000_000_000;

fn pairs(text: &str) -> Vec<(Bytes, Bytes)> {
    (0..20).map(|key| (format!("{key:02}").into(), format!("{text} {key:040}").into())).collect()
}

/// Writes the store of a golden image: tables from a closed writer, and a log from one that stays open.
fn fill(url: &str, format: u8) -> ObjectBackend {
    let store = ObjectBackend::open(url).unwrap();
    store.put_batch(&pairs("first")).unwrap();
    store.put_batch(&[("long".into(), vec![7; 17_000].into())]).unwrap();
    store.close().unwrap();
    let (store, mut batch) = (ObjectBackend::open(url).unwrap(), Batch::new());
    batch.delete("00").rename("01", "moved").put_expiring("02", "late", Expiry::At(DEADLINE_NS));
    store.keyspace().commit_blocking(batch).unwrap();
    if format < 3 {
        block_on(store.write_with_key_hash(7, b"no key")).unwrap();
    }
    if format > 1 {
        let namespace = block_on(store.keyspace().open_namespace("n")).unwrap();
        let mut batch = Batch::new();
        batch.put("k", "within");
        block_on(namespace.commit(batch)).unwrap();
    }
    store
}

pub(crate) fn place() -> (TempDir, String) {
    let directory = TempDir::new().unwrap();
    let url = format!("file://{}", directory.path().display());
    (directory, url)
}

fn image(format: u8) -> (TempDir, String) {
    let (directory, url) = place();
    copy_tree(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/v{format}")),
        directory.path(),
    );
    (directory, url)
}

fn marker(directory: &TempDir) -> u8 {
    let text = fs::read_to_string(directory.path().join("pentad-store")).unwrap();
    text.strip_prefix("Pentad store on object storage, format ").unwrap().trim_end().parse().unwrap()
}

/// Checks the entries and commits of [`fill`].
fn check(store: &ObjectBackend, format: u8) {
    let first = pairs("first");
    let long = (Bytes::from("long"), Bytes::from(vec![7; 17_000]));
    let third = [("moved".into(), first[1].1.clone()), ("02".into(), "late".into())];
    for (sequence, puts) in (1..).zip([&first[..], std::slice::from_ref(&long), &third]) {
        assert_eq!(store.get_batch(sequence).unwrap().unwrap(), puts);
    }
    let keyed =
        first[3..].iter().chain([&long]).chain(&third).map(|(key, value)| (Ok(key.clone()), value.clone()));
    let entries: Vec<_> = keyed.chain((format < 3).then(|| (Err(7), "no key".into()))).rev().collect();
    let listed = Blocking(view(store).newest_first(Values::All, usize::MAX)).map(Result::unwrap);
    let listed = Vec::from_iter(listed.map(|entry| (entry.key.ok_or(entry.hash), entry.value.unwrap())));
    assert_eq!(listed, entries);
    for (owner, value) in entries {
        let hash = owner.map_or_else(|hash| hash, |key| key_hash(&key));
        assert_eq!(block_on(store.read_with_key_hash(hash)).unwrap().as_deref(), Some(&value[..]));
    }
    let info = info(store, "02");
    assert_eq!(
        (info.created, info.sequence, info.versions, info.deadline),
        (Some(1), 3, Some(2), Some(DEADLINE_NS))
    );
    let namespace =
        block_on(store.keyspace().find_namespace("n", pentad_keyspace::Consistency::Linearizable)).unwrap();
    assert_eq!(namespace.and_then(|namespace| get(&*namespace, "k")), (format > 1).then(|| "within".into()));
}

#[test]
fn every_format_opens_whole_and_compact_upgrades_it() {
    for format in 1..=3 {
        let (directory, url) = image(format);
        let reader = options().open_reader(&url).unwrap();
        check(&reader, format);
        let writer = options().open(&url).unwrap();
        check(&writer, format);
        assert_eq!(marker(&directory), format);
        writer.store().compact().unwrap();
        assert_eq!(marker(&directory), 3);
        writer.close().unwrap();

        let writer = options().open(&url).unwrap();
        check(&writer, format);
        writer.put_batch(&pairs("second")).unwrap();
        let last = writer.put_batch(&pairs("third")).unwrap();
        for (sequence, text) in [(1, "first"), (last - 1, "second"), (last, "third")] {
            assert_eq!(block_on(reader.keyspace().pairs(sequence)).unwrap(), Some(pairs(text)));
        }
        assert_eq!(options().verify(&url).unwrap().sequence, last);
    }
}

/// The command wrote this image in the layout of `2ee27d15`: a key that has expired, and then one for 100 years.
#[test]
fn an_image_with_a_sweep_watermark_opens_whole() {
    let (directory, url) = place();
    copy_tree(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v3-swept"), directory.path());
    assert_eq!(options().verify(&url).unwrap().sequence, 2);
    let store = options().open(&url).unwrap();
    assert_eq!(["gone", "lasting"].map(|key| get(&*store.keyspace(), key)), [None, Some("2".into())]);
    assert_eq!(store.put_batch(&pairs("next")).unwrap(), 3);
}

#[test]
fn a_new_store_has_the_contents_of_the_newest_image() {
    let (directory, url) = place();
    check(&fill(&url, 3), 3);
    assert_eq!(marker(&directory), 3);
}

#[test]
fn an_upgrade_that_ended_after_the_marker_loses_nothing() {
    let (directory, url) = image(1);
    fs::write(directory.path().join("pentad-store"), "Pentad store on object storage, format 3\n").unwrap();
    check(&options().open_reader(&url).unwrap(), 1);
    options().open(&url).unwrap().put_batch(&[]).unwrap();
    check(&options().open(&url).unwrap(), 1);
}

/// Programs without namespaces accept only a marker of format 1, and read neither compressed tables nor references.
#[test]
fn commits_keep_format_1_until_the_first_namespace() {
    let (directory, url) = image(1);
    let value = Bytes::from(vec![b'x'; 1_000]);
    let batch = Vec::from_iter((0..20).map(|key| (format!("k{key}").into(), value.clone())));
    options().open(&url).unwrap().put_batch(&batch).unwrap();
    let tables = fs::read_dir(directory.path().join("compacted")).unwrap();
    let bytes = Vec::from_iter(tables.flat_map(|table| fs::read(table.unwrap().path()).unwrap()));
    let copies = bytes.split(|byte| *byte != b'x').filter(|run| run.len() >= value.len()).count();
    assert_eq!(copies, 2 * batch.len());

    let (own, reader) =
        (options().open(&url).unwrap().keyspace(), options().open_reader(&url).unwrap().keyspace());
    assert_eq!(block_on(own.open_namespace(&"n".repeat(256))).unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(block_on(reader.open_namespace("n")).unwrap_err().kind(), ErrorKind::ReadOnly);
    assert_eq!(marker(&directory), 1);
    block_on(own.open_namespace("n")).unwrap();
    assert_eq!(marker(&directory), 2);
    assert!(
        block_on(reader.find_namespace("n", pentad_keyspace::Consistency::Linearizable)).unwrap().is_some()
    );
}

#[test]
fn the_marker_does_not_fall_behind_the_rows() {
    let (directory, url) = image(1);
    let fenced = options().open(&url).unwrap().keyspace();
    assert_eq!(
        block_on(fenced.find_namespace("n", pentad_keyspace::Consistency::Linearizable)).unwrap().map(drop),
        None
    );
    options().open(&url).unwrap().store().compact().unwrap();
    assert!(block_on(fenced.open_namespace("n")).is_err());
    assert_eq!(marker(&directory), 3);
    fs::write(directory.path().join("pentad-store"), "Pentad store on object storage, format 2\n").unwrap();
    check(&options().open(&url).unwrap(), 1);
    assert_eq!(marker(&directory), 3);
}

/// The command wrote this image, with one `put` whose value does not compress.
#[test]
fn the_encrypted_format_opens() {
    let (directory, url) = place();
    copy_tree(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/encrypted"), directory.path());
    let options = ObjectBackend::options().encryption_key(crate::encryption::key(1));
    assert_eq!(options.verify(&url).unwrap().entries, 1);
    let numbers = Vec::from_iter((0..5_000_u16).flat_map(u16::to_le_bytes));
    assert!(options.open(&url).unwrap().get(b"numbers").unwrap() == Some(numbers));
}
