//! The names of the files in a store's directory.
//!
//! Invariant: a parser accepts only the exact spelling that the store writes, so no foreign file counts as a
//! segment.

use std::collections::BTreeSet;

use super::backup::length_of;
use super::catalog::SegmentRecord;
use crate::format::segment_header::SegmentKind;
use crate::numbers::SegmentId;

pub(crate) const IDENTITY: &str = "identity";
pub(crate) const IDENTITY_NEW: &str = "identity.new";
pub(crate) const LOCK: &str = "lock";
/// The words that a writer shares with its readers.
pub(crate) const HEAD: &str = "head";
/// The token of the last writer, if its file system is not known to be local.
pub(crate) const WRITER: &str = "writer";
/// The socket of the leader of a shared store.
pub(crate) const SOCKET: &str = "socket";
/// The name that a spooled stream has for a moment, before a random suffix.
pub(crate) const SPOOL: &str = "spool-";
pub(crate) const CREATING: &str = "creating";
pub(crate) const RESERVE: &str = "reserve";
pub(crate) const CATALOGS: [&str; 2] = ["catalog.0", "catalog.1"];
pub(crate) const CATALOGS_NEW: [&str; 2] = ["catalog.0.new", "catalog.1.new"];
/// A checkpoint while it is written.
pub(crate) const CHECKPOINT_NEW: &str = "checkpoint.new";
/// The next log segment while it is empty, or the copy of an unlisted one while it is written.
pub(crate) const SEGMENT_NEW: &str = "segment.new";
const CHECKPOINT: &str = ".checkpoint";
/// The name of the temporary directory in which a store is created, before a random suffix.
pub(crate) const CREATING_SIBLING: &str = ".pentad-creating-";

/// The file that marks a directory of backups and holds its lock.
pub(crate) const REPOSITORY: &str = "repository";
pub(crate) const REPOSITORY_NEW: &str = "repository.new";
/// The directory of backed-up segments.
pub(crate) const BACKED_UP: &str = "segments";
/// The suffix of a file that is being written into a directory of backups.
pub(crate) const UNFINISHED: &str = ".new";
/// The name of the temporary directory in which a store is restored, before a random suffix.
pub(crate) const RESTORING_SIBLING: &str = ".pentad-restoring-";
/// The temporary directory inside an existing one, in which a store is restored.
pub(crate) const RESTORING: &str = ".pentad-restoring";
/// The suffixes of the markers of a backed-up segment.
pub(crate) const DAMAGED: &str = ".damaged";
pub(crate) const ABANDONED: &str = ".abandoned";

/// The file name of a segment.
pub(crate) fn segment(id: SegmentId, kind: SegmentKind) -> String {
    format!("{:016x}.{}", id.0, kind.extension())
}

/// The file name of a checkpoint.
pub(crate) fn checkpoint(id: SegmentId) -> String {
    format!("{:016x}{CHECKPOINT}", id.0)
}

/// The checkpoint id in a file name; `None` if the file is not a checkpoint.
pub(crate) fn parse_checkpoint(name: &str) -> Option<SegmentId> {
    parse_id(name.strip_suffix(CHECKPOINT)?)
}

/// The segment id and kind in a file name; `None` if the file is not a segment.
pub(crate) fn parse_segment(name: &str) -> Option<(SegmentId, SegmentKind)> {
    let (id, extension) = name.split_once('.')?;
    let kind = SegmentKind::ALL.into_iter().find(|kind| kind.extension() == extension)?;
    Some((parse_id(id)?, kind))
}

fn parse_id(id: &str) -> Option<SegmentId> {
    let canonical = id.len() == 16 && id.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    if !canonical {
        return None;
    }
    Some(SegmentId(u64::from_str_radix(id, 16).ok()?))
}

/// The file name of a backup's record.
pub(crate) fn backup(number: u64) -> String {
    format!("{number:08}.backup")
}

/// The backup number in a file name; `None` if the file is not the record of a backup.
pub(crate) fn parse_backup(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".backup")?.parse().ok()?;
    (backup(number) == name).then_some(number)
}

/// The file name of a backed-up segment. An id alone is not unique there: a restored store continues with the
/// same ids, and every backup has its own part of the active segment.
pub(crate) fn backed_up(record: &SegmentRecord) -> String {
    let nonce = u128::from_be_bytes(record.nonce);
    format!("{:016x}-{nonce:032x}-{:016x}.{}", record.id.0, length_of(record), record.kind.extension())
}

/// The name of a segment while it is copied. It has no length, so that a later backup finds it after the segment grew.
pub(crate) fn partial(record: &SegmentRecord) -> String {
    backed_up(&SegmentRecord { sealed: None, ..record.clone() }) + UNFINISHED
}

/// The name and the length of the longest copy of a segment among `names`.
pub(crate) fn longest_copy<'a>(
    names: &'a BTreeSet<String>,
    record: &SegmentRecord,
) -> Option<(&'a str, u64)> {
    let with_its_id = names.range(format!("{:016x}", record.id.0)..format!("{:016x}", record.id.next().0));
    with_its_id.rev().find_map(|name| Some((name.as_str(), backed_up_length(name, record)?)))
}

/// The backed-up segment that a marker names; `None` if the file is not a marker.
pub(crate) fn parse_marker(name: &str) -> Option<&str> {
    name.strip_suffix(DAMAGED).or_else(|| name.strip_suffix(ABANDONED)).filter(|file| is_backed_up(file))
}

/// How many bytes of this segment the backed-up file `name` has; `None` if it belongs to another segment or
/// is unfinished.
fn backed_up_length(name: &str, record: &SegmentRecord) -> Option<u64> {
    /// The id in 16 digits and the nonce in 32, each with a hyphen after it.
    const PREFIX_BYTES: usize = 16 + 1 + 32 + 1;
    let own_name = backed_up(record);
    let rest = name.strip_prefix(own_name.get(..PREFIX_BYTES)?)?;
    let (length, extension) = rest.split_once('.')?;
    if extension != record.kind.extension() || length.len() != 16 {
        return None;
    }
    u64::from_str_radix(length, 16).ok()
}

/// Whether a backup may have created a file with this name among the segments.
pub(crate) fn is_backed_up(name: &str) -> bool {
    let whole = name.strip_suffix(UNFINISHED).unwrap_or(name);
    let Some((stem, extension)) = whole.split_once('.') else { return false };
    let lengths: Vec<usize> = stem.split('-').map(str::len).collect();
    lengths == [16, 32, 16]
        && stem.bytes().all(|byte| matches!(byte, b'-' | b'0'..=b'9' | b'a'..=b'f'))
        && SegmentKind::ALL.into_iter().any(|kind| kind.extension() == extension)
}

/// Whether a store may have created a file with this name.
pub(crate) fn is_known(name: &str) -> bool {
    [IDENTITY, IDENTITY_NEW, LOCK, HEAD, WRITER, SOCKET, CREATING, RESERVE].contains(&name)
        || CATALOGS.contains(&name)
        || CATALOGS_NEW.contains(&name)
        || name == CHECKPOINT_NEW
        || name == SEGMENT_NEW
        || parse_segment(name).is_some()
        || parse_checkpoint(name).is_some()
}

#[cfg(test)]
mod tests {
    use super::{backed_up, backed_up_length, backup, checkpoint, is_backed_up, is_known, length_of};
    use super::{parse_backup, parse_checkpoint, parse_segment, segment};
    use crate::format::catalog::{Sealed, SegmentRecord};
    use crate::format::segment_header::SegmentKind;
    use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence};

    #[test]
    fn the_names_of_backups_round_trip_and_nothing_else_parses() {
        for number in [1, 99_999_999, 100_000_000] {
            assert_eq!(parse_backup(&backup(number)), Some(number));
        }
        for name in ["1.backup", "00000001.backup.new", "0000000x.backup", "+0000001.backup", "00000001"] {
            assert_eq!(parse_backup(name), None, "{name}");
        }
        let record = SegmentRecord {
            id: SegmentId(0xdead_beef),
            kind: SegmentKind::Log,
            nonce: [0xab; 16],
            base: LogOffset(0),
            first_frame: FrameNumber(1),
            sealed: Some(Sealed { length: 4096, last_frame: FrameNumber(1), last_sequence: Sequence(1) }),
            payload_checksum: 0,
            payload_length: 0,
        };
        let name = backed_up(&record);
        assert!(is_backed_up(&name) && is_backed_up(&format!("{name}.new")), "{name}");
        assert_eq!(backed_up_length(&name, &record), Some(length_of(&record)));
        assert_eq!(backed_up_length(&format!("{name}.new"), &record), None, "not finished");
        assert_eq!(backed_up_length(&name.replacen('0', "1", 1), &record), None, "another segment");
        for other in ["../x", "identity", "1-2-3.log", "0000000000000001.log", &name.to_uppercase()] {
            assert!(!is_backed_up(other), "{other}");
        }
    }

    #[test]
    fn segment_names_round_trip_and_nothing_else_parses() {
        for kind in SegmentKind::ALL {
            let id = SegmentId(0xdead_beef);
            assert_eq!(parse_segment(&segment(id, kind)), Some((id, kind)));
        }
        let id = SegmentId(0xdead_beef);
        assert_eq!(parse_checkpoint(&checkpoint(id)), Some(id));
        assert!(is_known(&checkpoint(id)) && is_known("checkpoint.new"));
        for name in [
            "1.checkpoint",
            "000000000000000A.checkpoint",
            ".checkpoint",
            "1.log",
            "000000000000000G.log",
            "000000000000000A.log",
            "0000000000000001.txt",
            "log",
            "+000000000000001.log",
        ] {
            assert_eq!(parse_segment(name), None, "{name}");
            assert_eq!(parse_checkpoint(name), None, "{name}");
            assert!(!is_known(name), "{name}");
        }
    }
}
