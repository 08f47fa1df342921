//! Starts the transfer of a snapshot with the segments that the receiver already has, so that the leader
//! sends fewer bytes. The receiver calls `reuse` before the first chunk arrives.
//!
//! A snapshot names each segment `ID-NONCE-LENGTH.KIND` (`docs/format.md` §12). The id and the random nonce
//! identify the segment. A segment only grows, so two files of one segment agree up to the shorter length.
//!
//! 1. `reuse` lists the *sources*: the segments from an interrupted transfer, and those of the receiver's own
//!    snapshot.
//! 2. For each announced segment that has a source, it makes a hard link to the source if that is safe.
//! 3. Otherwise it copies the bytes that the two files share, up to a total limit.
//!
//! Invariants:
//! - A file of the node's own snapshot may belong to its store too, so it is linked only if nothing will be
//!   appended.
//! - Only a link to a whole, synced file gets the announced name. All others are partial files.
//! - A wrong reuse cannot corrupt the replica, because the sender's checksum covers the reused bytes too.

use std::collections::HashMap;
use std::io;

use pentad_protocol::wire;

use super::partial_file::{self, partial_path};
use crate::env::DiskPath;
use crate::error::Result;
use crate::raft::replica::GroupDirectory;

const SEGMENTS: &str = "segments";
/// The most bytes that are copied for one snapshot, because the sender waits meanwhile. Usually only a
/// segment that has grown needs a copy.
const COPIED_BYTES_MAX: u64 = 256 << 20;
const BUFFER_BYTES: u64 = 1 << 20;

/// The parts of the name `ID-NONCE-LENGTH.KIND`.
struct SegmentName {
    /// The name without the length. A segment keeps it while it grows.
    identity: String,
    length: u64,
}

impl SegmentName {
    fn parse(name: &str) -> Option<Self> {
        let (stem, kind) = name.split_once('.')?;
        let (id_and_nonce, length) = stem.rsplit_once('-')?;
        Some(Self {
            identity: format!("{id_and_nonce}.{kind}"),
            length: u64::from_str_radix(length, 16).ok()?,
        })
    }
}

/// A segment that this node has.
struct Source {
    path: DiskPath,
    /// The length in the name of the file.
    length: u64,
    /// The length of the file on the disk. It is less than `length` if a transfer was interrupted, and it may
    /// be more if the segment has grown since.
    file_bytes: u64,
    origin: Origin,
    /// Whether it is a partial file, whose bytes may not be durable.
    is_partial: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    InterruptedTransfer,
    OwnSnapshot,
}

impl Source {
    /// The bytes at the beginning of the file that its name vouches for.
    fn usable_bytes(&self) -> u64 {
        self.file_bytes.min(self.length)
    }

    /// Whether a hard link to this source can serve as the announced file. `announced_length` is the length
    /// in the name of that file, and `announced_bytes` is the size that the sender has listed. They are the
    /// sender's counterparts of `length` and `file_bytes`.
    ///
    /// A link shares its bytes with the source, so a chunk that the transfer appends would change the source
    /// too.
    fn can_be_linked(&self, announced_length: u64, announced_bytes: u64) -> bool {
        // The transfer appends nothing to a whole file.
        let is_whole = self.file_bytes == announced_bytes;
        // The transfer will append to an unfinished file, which is safe because no store uses it.
        let is_unfinished = self.origin == Origin::InterruptedTransfer && self.file_bytes < self.length;
        self.length == announced_length && (is_whole || is_unfinished)
    }
}

/// Puts the parts of the announced `files` that this node already has into the new directory `target`.
pub(super) fn reuse(group: &GroupDirectory, files: &[wire::SnapshotFile], target: &DiskPath) -> Result<()> {
    let mut sources = HashMap::new();
    add_sources(&group.incoming(), Origin::InterruptedTransfer, &mut sources)?;
    if group.trusts_own_segments() {
        add_sources(&group.snapshots(), Origin::OwnSnapshot, &mut sources)?;
    }
    let mut copied_bytes = 0;
    for file in files {
        let name = file.name.strip_prefix("segments/").and_then(SegmentName::parse);
        let Some(name) = name else { continue };
        let Some(source) = sources.get(&name.identity) else { continue };
        let path = target.join(&file.name);
        path.parent().create_dir_all()?;
        let partial = partial_path(&path);
        if source.can_be_linked(name.length, file.bytes) {
            let is_complete = !source.is_partial && source.file_bytes == file.bytes;
            // If the link fails, for example on a file system without hard links, the file is copied below.
            let linked = source.path.link(if is_complete { &path } else { &partial });
            if linked.is_ok() {
                continue;
            }
        }
        let bytes = source.usable_bytes().min(name.length).min(file.bytes);
        if copied_bytes + bytes <= COPIED_BYTES_MAX {
            copied_bytes += bytes;
            copy_beginning(&source.path, &partial, bytes).map_err(|error| path.failed("write", &error))?;
        }
    }
    Ok(())
}

/// Adds the segments of all snapshots in `parent` to `sources`, by their identity. Of two copies of a
/// segment, the copy with more usable bytes stays.
fn add_sources(parent: &DiskPath, origin: Origin, sources: &mut HashMap<String, Source>) -> Result<()> {
    for snapshot in parent.names()? {
        let segments = parent.join(snapshot).join("files").join(SEGMENTS);
        // A snapshot may have no segment yet, or be removed meanwhile.
        for file_name in segments.names().unwrap_or_default() {
            let without_suffix = file_name.strip_suffix(partial_file::SUFFIX);
            let is_partial = without_suffix.is_some();
            let Some(name) = SegmentName::parse(without_suffix.unwrap_or(&file_name)) else { continue };
            let path = segments.join(file_name);
            let Ok(file_bytes) = path.length() else { continue };
            let source = Source { path, length: name.length, file_bytes, origin, is_partial };
            let best_so_far = sources.get(&name.identity);
            if best_so_far.is_none_or(|best| best.usable_bytes() < source.usable_bytes()) {
                sources.insert(name.identity, source);
            }
        }
    }
    Ok(())
}

/// Copies the first `bytes` of `from` into the new file `to`, or fewer if `from` ends earlier.
fn copy_beginning(from: &DiskPath, to: &DiskPath, bytes: u64) -> io::Result<()> {
    let source = from.open()?;
    // An existing file must not be overwritten, because it may be a link to a segment of the store.
    let target = to.create_new()?;
    let mut buffer = Vec::new();
    let mut offset = 0;
    while offset < bytes {
        let step_bytes = usize::try_from(BUFFER_BYTES.min(bytes - offset)).map_err(io::Error::other)?;
        buffer.resize(step_bytes, 0);
        let read = source.read_full_at(&mut buffer, offset)?;
        if read == 0 {
            break;
        }
        target.write_all_at(&buffer[..read], offset)?;
        offset += read as u64;
    }
    Ok(())
}
