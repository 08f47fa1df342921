//! Every read has the alignment of its store.

use std::cell::Cell;

use pentad_engine::Compression;
use pentad_keyspace::{Bytes, Expiry, KeyRange, Scan, Transaction, wait};
use pentad_local_backend::{Alignment, LocalBackend, Options, Store};

/// Keys with values at odd addresses. A transaction copies the short values, and keeps the long ones.
fn rows() -> Vec<(String, Bytes)> {
    let source = Bytes::from(vec![7; 50_000]);
    let lengths = (1..20).chain([512, 513, 40_000]);
    lengths.map(|length| (format!("{length:05}"), source.slice(1..=length))).collect()
}

fn stores() -> [Store; 2] {
    [Alignment::Compact, Alignment::CacheLine].map(|alignment| {
        Options::new().alignment(alignment).compression(Compression::Lz4).open_in_memory().unwrap()
    })
}

#[track_caller]
fn assert_aligned(store: &Store, read: &[u8], written: &[u8]) {
    assert_eq!(read, written);
    assert_eq!(read.as_ptr().addr() as u64 % store.alignment().bytes(), 0, "{} bytes", read.len());
}

/// A transaction returned its own puts at any address, so a cast to a typed slice failed until the commit.
#[test]
fn a_transaction_of_the_engine_aligns_its_own_puts() {
    for store in stores() {
        let mut transaction = store.transaction().unwrap();
        for (key, value) in rows() {
            transaction.put(&key, value.clone());
            assert_aligned(&store, &transaction.get(&key).unwrap().unwrap(), &value);
            transaction.put(&key, &value[..]);
            assert_aligned(&store, &transaction.pop_last("").unwrap().unwrap().1, &value);
            transaction.put(&key, value);
        }
        transaction.commit().unwrap();
        // The long values are compressed now.
        for (key, value) in rows() {
            assert_aligned(&store, &store.transaction().unwrap().get(key).unwrap().unwrap(), &value);
        }
    }
}

/// The transactions of `pentad-any` had that fault too.
#[test]
fn a_transaction_of_a_keyspace_aligns_its_own_puts() {
    for store in stores() {
        let keyspace = LocalBackend::from_store(store.clone()).keyspace();
        let mut transaction = wait(Transaction::begin(keyspace)).unwrap();
        for (key, value) in rows() {
            transaction.put(&key, value.clone(), Expiry::Never);
            assert_aligned(&store, &wait(transaction.get(&key)).unwrap().unwrap(), &value);
            transaction.put(&key, value.clone(), Expiry::Never);
            let row = wait(transaction.pop(Scan::new(KeyRange::ALL))).unwrap().unwrap();
            assert_aligned(&store, &row.value.unwrap(), &value);
        }
    }
}

#[test]
fn a_transaction_copies_a_long_value_only_once() {
    let (key, value) = rows().pop().unwrap();
    for store in stores() {
        let mut transaction = store.transaction().unwrap();
        transaction.put(&key, value.clone());
        let first = transaction.get(&key).unwrap().unwrap();
        assert_eq!(transaction.get(&key).unwrap().unwrap().as_ptr(), first.as_ptr());
    }
}

/// An open ignored the option in silence.
#[test]
fn an_open_warns_if_it_asks_for_more_than_the_store_has() {
    use Alignment::{CacheLine, Compact};
    thread_local!(static WARNINGS: Cell<usize> = const { Cell::new(0) });
    let count = |text: &str| WARNINGS.set(WARNINGS.get() + text.matches("--alignment 64").count());
    for (created, asked, warnings) in
        [(Compact, CacheLine, 1), (CacheLine, CacheLine, 0), (CacheLine, Compact, 0)]
    {
        let directory = tempfile::tempdir().unwrap();
        Options::new().alignment(created).open(&directory).unwrap().close().unwrap();
        let options = Options::new().alignment(asked).on_warning(count);
        for open in [Options::open, Options::open_read_only, Options::open_damaged] {
            assert_eq!(open(&options, directory.path()).unwrap().alignment(), created);
            assert_eq!(WARNINGS.take(), warnings);
        }
    }
}
