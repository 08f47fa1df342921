//! The transactions of the keyspace on their direct path, where the engine validates them.

use std::sync::Arc;
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::SimDisk;
use pentad_keyspace::draft::End;
use pentad_keyspace::{
    Batch, Durability, ErrorKind, Expiry, KeyRange, Keyspace as _, Scan, Transaction, wait,
};
use pentad_local_backend::{Directory, LocalBackend};

use crate::stores::Stores;

const SECOND: Duration = Duration::from_secs(1);

/// The reads that depend on the key `job`.
const READS: [fn(&mut Transaction); 5] = [
    |transaction| drop(wait(transaction.get("job"))),
    |transaction| drop(wait(transaction.get_many(["job"]))),
    |transaction| drop(wait(transaction.info("job"))),
    |transaction| drop(wait(transaction.first(Scan::new(KeyRange::prefix("j"))))),
    |transaction| drop(wait(transaction.pop_of_prefix(b"j", End::Back))),
];

fn begin(backend: &LocalBackend, read: fn(&mut Transaction)) -> Transaction {
    let mut transaction = wait(Transaction::begin(backend.keyspace())).unwrap();
    read(&mut transaction);
    transaction.put("result", "".into(), Expiry::Never);
    transaction
}

/// Conditions cannot see a key that came and went, so this conflict shows who validates.
#[test]
fn f19_the_engine_validates_the_transactions_of_a_directory() {
    let backend = LocalBackend::in_memory().unwrap();
    for read in READS {
        let [mut blocking, mut asynchronous] = [(); 2].map(|()| begin(&backend, read));
        backend.store().put("job", "").unwrap();
        backend.store().delete("job").unwrap();
        assert_eq!(blocking.commit_blocking().unwrap_err().kind(), ErrorKind::Conflict);
        assert_eq!(wait(asynchronous.commit()).unwrap_err().kind(), ErrorKind::Conflict);
    }
}

#[test]
fn f32_only_the_expiry_of_a_row_that_was_read_is_a_conflict() {
    let stores = Stores::new();
    let main = stores.new_store();
    for backend in [main.namespace("inner").unwrap(), main] {
        for read in READS {
            backend.store().put_expiring("job", "", 2 * SECOND).unwrap();
            backend.store().put_expiring("other", "", SECOND).unwrap();
            let [mut early, mut late, mut reaped, mut with_steps] = [(); 4].map(|()| begin(&backend, read));
            stores.pass(SECOND);
            early.commit_blocking().unwrap();
            stores.pass(SECOND);
            assert_eq!(late.commit_blocking().unwrap_err().kind(), ErrorKind::Conflict);
            backend.store().put("a commit reaps the key", "").unwrap();
            assert_eq!(reaped.commit_blocking().unwrap_err().kind(), ErrorKind::Conflict);
            assert_eq!(wait(with_steps.commit_with(Batch::new())).unwrap_err().kind(), ErrorKind::Conflict);
        }
    }
}

#[test]
fn a_commit_lists_its_keys_in_the_order_of_their_first_writes() {
    let backend = LocalBackend::in_memory().unwrap();
    let mut transaction = begin(&backend, |_| {});
    for (key, value) in [("z", "old"), ("a", "only"), ("z", "new")] {
        transaction.put(key, value.into(), Expiry::Never);
    }
    let sequence = transaction.commit_blocking().unwrap().sequence.unwrap();
    let pairs = wait(backend.keyspace().pairs(sequence)).unwrap().unwrap();
    assert_eq!(
        pairs,
        [("result", ""), ("z", "new"), ("a", "only")].map(|(key, value)| (key.into(), value.into()))
    );
}

/// Programs for redb flush with such a commit, and it synced nothing.
#[test]
fn f01_a_durable_commit_without_writes_makes_the_earlier_ones_durable() {
    let open = |disk: &SimDisk| {
        let environment = Environment { disk: Arc::new(disk.clone()), ..Environment::real() };
        pentad_engine::Options::new().environment(environment).open("/store").unwrap()
    };
    let flushes: [fn(Arc<Directory>); 2] = [
        |directory| {
            let mut transaction = wait(Transaction::begin(directory)).unwrap();
            wait(transaction.durability(Durability::Durable).commit()).unwrap();
        },
        |directory| {
            _ = wait(Transaction::begin_exclusive(directory, &[])).unwrap().commit_blocking().unwrap()
        },
    ];
    for flush in flushes {
        let disk = SimDisk::new(1);
        let directory = Arc::new(Directory::new(open(&disk)));
        let mut batch = Batch::new();
        batch.put("k", "v").durability = Durability::Deferred;
        directory.commit_blocking(batch).unwrap();
        flush(Arc::clone(&directory));
        assert!(open(&disk.crash_exact(512, &mut |_| false)).get("k").unwrap().is_some());
    }
}
