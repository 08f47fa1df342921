//! Starts the transfer of a snapshot with the segments that the receiver already has.
//!
//! They come from an interrupted transfer, or from the receiver's own snapshot. The name of a segment has its id, its
//! random nonce and its length (`docs/format.md` §12), so it identifies the bytes.
//!
//! Invariants:
//! - A file of the node's own snapshot may belong to its store too, so it is linked only if nothing will be appended.
//! - Nothing here has to be right: the sender's checksum covers the reused bytes too.

use std::collections::HashMap;
use std::io;

use pentad_protocol::wire;

use crate::env::DiskPath;
use crate::error::Result;
use crate::raft::replica::GroupDirectory;

const SEGMENTS: &str = "segments";
/// The sender waits for the copies. Usually only a segment that has grown needs one.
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
    file_bytes: u64,
    origin: Origin,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    InterruptedTransfer,
    OwnSnapshot,
}

impl Source {
    fn usable_bytes(&self) -> u64 {
        self.file_bytes.min(self.length)
    }
}

/// Puts the known parts of `files` into the new directory `target`.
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
        let is_whole = source.file_bytes == file.bytes;
        let is_unfinished = source.origin == Origin::InterruptedTransfer && source.file_bytes < source.length;
        if source.length == name.length && (is_whole || is_unfinished) {
            let linked = source.path.link(&path);
            if linked.is_ok() {
                continue;
            }
        }
        let bytes = source.usable_bytes().min(name.length).min(file.bytes);
        if copied_bytes + bytes <= COPIED_BYTES_MAX {
            copied_bytes += bytes;
            copy_beginning(&source.path, &path, bytes).map_err(|error| path.failed("write", &error))?;
        }
    }
    Ok(())
}

/// Adds the segments of all snapshots in `parent`. Of two copies of a segment, the longer one stays.
fn add_sources(parent: &DiskPath, origin: Origin, sources: &mut HashMap<String, Source>) -> Result<()> {
    for snapshot in parent.names()? {
        let segments = parent.join(snapshot).join("files").join(SEGMENTS);
        // A snapshot may have no segment yet, or be removed meanwhile.
        for file_name in segments.names().unwrap_or_default() {
            let Some(name) = SegmentName::parse(&file_name) else { continue };
            let path = segments.join(file_name);
            let Ok(file_bytes) = path.length() else { continue };
            let source = Source { path, length: name.length, file_bytes, origin };
            if sources.get(&name.identity).is_none_or(|known| known.usable_bytes() < source.usable_bytes()) {
                sources.insert(name.identity, source);
            }
        }
    }
    Ok(())
}

fn copy_beginning(from: &DiskPath, to: &DiskPath, bytes: u64) -> io::Result<()> {
    let source = from.open()?;
    // An existing file may be a link to a segment of the store.
    let target = to.create_new()?;
    let mut buffer = Vec::new();
    let mut offset = 0;
    while offset < bytes {
        buffer.resize(usize::try_from(BUFFER_BYTES.min(bytes - offset)).map_err(io::Error::other)?, 0);
        let read = source.read_full_at(&mut buffer, offset)?;
        if read == 0 {
            break;
        }
        target.write_all_at(&buffer[..read], offset)?;
        offset += read as u64;
    }
    Ok(())
}
