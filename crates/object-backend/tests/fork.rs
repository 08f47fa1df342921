//! F27: forked workers open one store.
//!
//! A child may use only the locks that no other thread held at the fork, so this is the only test in its binary.
#![cfg(unix)]
#![expect(unsafe_code, reason = "only the C library can fork")]

use std::panic::{UnwindSafe, catch_unwind};

use pentad_keyspace::Batch;
use pentad_object_backend::ObjectBackend;
use pentad_testkit::files_below;
use slatedb_common::DbRand;

/// Runs `work` in a forked child, and expects its success.
fn in_child(work: impl FnOnce() + UnwindSafe) {
    // SAFETY: `fork` requires that the child needs no lock that another thread holds. The C library resets its
    // allocator, and this process starts no thread.
    let child = unsafe { libc::fork() };
    assert!(child >= 0, "{}", std::io::Error::last_os_error());
    if child == 0 {
        let has_failed = catch_unwind(work).is_err();
        // SAFETY: `_exit` has no requirements. It keeps the child out of the test harness.
        unsafe { libc::_exit(i32::from(has_failed)) }
    }
    let mut status = 0;
    // SAFETY: The pointer refers to a local variable.
    let ended = unsafe { libc::waitpid(child, &raw mut status, 0) };
    assert_eq!((ended, status), (child, 0), "the child has failed");
}

fn overwrite_and_compact(url: &str, value: &'static str) {
    let writer = ObjectBackend::open(url).unwrap();
    let mut batch = Batch::new();
    batch.put("key", value);
    writer.keyspace().commit_blocking(batch).unwrap();
    writer.store().compact().unwrap();
    writer.close().unwrap();
}

/// The readers of two workers gave their checkpoints the same id. The close of one deleted both, so the next
/// compaction deleted the tables of the other, whose snapshot became `Damaged`.
#[test]
fn f27_a_forked_reader_keeps_its_tables_when_another_one_closes() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    in_child(|| overwrite_and_compact(&url, "old"));
    let newest_table = files_below(&directory.path().join("compacted")).into_iter().max().unwrap();

    // This starts the generator of the thread, as any earlier use of a store does.
    drop(DbRand::default());
    // The first reader stays open: its process ends without a close, so its checkpoint remains.
    in_child(|| std::mem::forget(ObjectBackend::open_reader(&url).unwrap()));
    in_child(|| ObjectBackend::open_reader(&url).unwrap().close().unwrap());

    in_child(|| overwrite_and_compact(&url, "new"));
    assert!(newest_table.exists(), "a table of the open reader is gone");
}
