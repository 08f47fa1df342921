//! F46: a writeback or a sync fails while a node receives a snapshot, or switches to its store.

use std::io;

use pentad_engine::env::sim::{Effect, Fault, Op, Repeat, SimDisk};

use super::*;
use crate::raft::network::snapshot_receiver::Incoming;

const CHUNK_BYTES: usize = 1 << 10;

/// A group on a simulated disk. The size of the disk is measured at `path`, so the real disk must have it too.
fn group_on(disk: &SimDisk, path: &Path) -> Arc<GroupDirectory> {
    disk.set_capacity(Some(1 << 30));
    GroupDirectory::open(DiskPath::on(Arc::new(disk.clone()), path), RETENTION).unwrap()
}

/// Sends the bytes that `receiver` lacks under `name`, but at most `chunks_max` chunks. Returns the prepared
/// snapshot if the transfer was complete.
fn transfer(
    snapshot: &SnapshotFiles,
    name: &str,
    receiver: &Arc<GroupDirectory>,
    chunks_max: usize,
) -> crate::error::Result<Option<SnapshotData>> {
    let files = snapshot.files().unwrap();
    let meta = wire::SnapshotMeta { snapshot_id: name.to_owned(), ..snapshot.meta.to_wire() };
    let mut incoming = Incoming::open(Arc::clone(receiver), meta, files.clone())?;
    let mut hasher = crc32fast::Hasher::new();
    let mut chunks = 0;
    for ((number, file), present) in (0..).zip(&files).zip(incoming.state()) {
        let bytes = snapshot.path().join(&file.name).read().unwrap();
        hasher.update(&bytes);
        let mut offset = present;
        for chunk in bytes[usize::try_from(present).unwrap()..].chunks(CHUNK_BYTES) {
            if chunks == chunks_max {
                return Ok(None);
            }
            let checksum = crc32fast::hash(chunk);
            incoming.write(&wire::SnapshotData {
                file: number,
                offset,
                bytes: chunk.to_vec().into(),
                checksum,
            })?;
            offset += chunk.len() as u64;
            chunks += 1;
        }
    }
    incoming.finish(hasher.finalize()).map(Some)
}

/// The receiver closed each file, checked it through the page cache, and synced a new descriptor. So it installed a
/// snapshot, and kept it as its own, that a power cut then damaged.
#[test]
fn f46_a_received_snapshot_is_durable_after_any_failed_writeback() {
    let dir = tempfile::tempdir().unwrap();
    let (sender, machine) = group_with_sample_log(dir.path().join("sender"));
    let snapshot = take_snapshot(&machine, &sender);
    let files = snapshot.files().unwrap();
    let chunks: usize =
        files.iter().map(|file| usize::try_from(file.bytes).unwrap().div_ceil(CHUNK_BYTES)).sum();
    assert!(chunks > files.len(), "no file has several chunks");

    // The transfer ends right after the fault, a chunk later, or not at all. The same or a newer snapshot follows.
    for nth in 1..=chunks {
        for (chunks_max, next_name) in
            [(nth, "first"), (nth, "newer"), (nth + 1, "first"), (usize::MAX, "first")]
        {
            let disk = SimDisk::new(nth as u64);
            disk.set_linking(true);
            let receiver = group_on(&disk, dir.path());
            let effect = Effect::FailedWriteback(io::ErrorKind::Other);
            disk.inject(Fault { on: Op::Write, nth: nth as u64, effect, repeat: Repeat::Once });
            let received = match transfer(&snapshot, "first", &receiver, chunks_max) {
                Ok(Some(received)) => received,
                Ok(None) | Err(_) => transfer(&snapshot, next_name, &receiver, usize::MAX).unwrap().unwrap(),
            };

            // The installation makes the name of the snapshot durable.
            receiver.incoming().sync_dir().unwrap();
            let durable = disk.crash_exact(512, &mut |_| false).image();
            for file in &files {
                let sent = snapshot.path().join(&file.name).read().unwrap();
                let kept = durable.get(&*received.files.path().join(&file.name));
                assert!(kept == Some(&sent), "{}: write {nth}, {chunks_max} chunks, {next_name}", file.name);
            }
        }
    }
}

/// The sync of the name `current` had failed. The next start believed the page cache and removed the old store, so
/// after a power cut `current` named no store.
#[test]
fn f46_a_start_removes_the_old_store_only_once_the_switch_is_durable() {
    let dir = tempfile::tempdir().unwrap();
    for seed in 0..8 {
        let disk = SimDisk::new(seed);
        let group = group_on(&disk, dir.path());
        group.open_current().unwrap().close().unwrap();
        let new_store = group.new_store();
        open_store(&new_store, pentad_engine::Options::new()).unwrap().close().unwrap();
        disk.inject(Fault::error(Op::SyncDir, 1, io::ErrorKind::Other));
        group.set_current(&new_store).unwrap_err();

        let restarted = disk.kill();
        group_on(&restarted, dir.path()).open_current().unwrap().close().unwrap();
        // The removal of the old store survives the power cut.
        let after_cut = restarted.crash_exact(512, &mut |_| true);
        let store = group_on(&after_cut, dir.path()).open_current().unwrap();
        assert_eq!(store.path(), &*new_store, "seed {seed}");
    }
}
