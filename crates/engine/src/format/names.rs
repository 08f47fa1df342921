//! The names of the files in two kinds of directory: a store, and a repository of backups.
//!
//! | file | name |
//! | --- | --- |
//! | a segment of a store | `ID.KIND`, such as `000000000000002a.log` |
//! | a checkpoint | `ID.checkpoint` |
//! | the manifest of a backup | its decimal number, such as `00000007.backup` |
//! | a backed-up segment | `ID-NONCE-LENGTH.KIND`, in the directory `segments` |
//!
//! Ids, nonces and lengths are lower-case hexadecimal numbers of fixed width. A file is often written under a
//! name with `.new`, and then renamed.
//!
//! Invariant: a parser accepts only the exact spelling that the store writes, so no foreign file counts as a
//! segment.

use std::collections::BTreeSet;

use super::backup::length_of;
use super::catalog::SegmentDescription;
use crate::format::segment_header::SegmentKind;
use crate::numbers::SegmentId;

// The directory of a store.

/// The ids, the format version and the feature flags of the store.
pub(crate) const IDENTITY: &str = "identity";
pub(crate) const IDENTITY_NEW: &str = "identity.new";
/// An empty file on which processes take the advisory lock of the store.
pub(crate) const LOCK: &str = "lock";
/// The words that a writer shares with the readers in other processes.
pub(crate) const HEAD: &str = "head";
/// Names the last writer by its mount and a random number, if its file system is not known to be local. That
/// writer stops when another one changes the file.
pub(crate) const WRITER: &str = "writer";
/// The socket on which the writing process of a shared store takes the commits of the other processes.
pub(crate) const SOCKET: &str = "socket";
/// The prefix of a temporary file for a streamed value. A random suffix follows, and the name is removed at
/// once.
pub(crate) const SPOOL: &str = "spool-";
/// Marks an existing directory while a store is being created in it.
pub(crate) const CREATING: &str = "creating";
/// Reserved disk blocks, which let a store on a full disk open and delete data.
pub(crate) const RESERVE: &str = "reserve";
/// The two copies of the list of segments.
pub(crate) const CATALOGS: [&str; 2] = ["catalog.0", "catalog.1"];
pub(crate) const CATALOGS_NEW: [&str; 2] = ["catalog.0.new", "catalog.1.new"];
/// A checkpoint while it is written.
pub(crate) const CHECKPOINT_NEW: &str = "checkpoint.new";
/// The next log segment while it is empty. An open also uses this name while it copies a log segment that the
/// catalog does not list yet.
pub(crate) const SEGMENT_NEW: &str = "segment.new";
const CHECKPOINT_SUFFIX: &str = ".checkpoint";
/// The name of the temporary directory in which a store is created, before a random suffix.
pub(crate) const CREATING_SIBLING: &str = ".pentad-creating-";

// Backups and restores.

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
/// The suffix of a *marker*, an empty file that keeps new backups from building on a backed-up segment. This
/// marker says that the segment fails a checksum.
pub(crate) const DAMAGED: &str = ".damaged";
/// The suffix of a marker for a sound segment that the store does not have, because the store was set back.
pub(crate) const ABANDONED: &str = ".abandoned";

// The widths of the hexadecimal numbers in names.
const ID_DIGITS: usize = 16;
const NONCE_DIGITS: usize = 32;
const LENGTH_DIGITS: usize = 16;

/// The file name of a segment.
pub(crate) fn segment(id: SegmentId, kind: SegmentKind) -> String {
    format!("{:016x}.{}", id.0, kind.extension())
}

/// The file name of a checkpoint.
pub(crate) fn checkpoint(id: SegmentId) -> String {
    format!("{:016x}{CHECKPOINT_SUFFIX}", id.0)
}

/// The checkpoint id in a file name; `None` if the file is not a checkpoint.
pub(crate) fn parse_checkpoint(name: &str) -> Option<SegmentId> {
    parse_id(name.strip_suffix(CHECKPOINT_SUFFIX)?)
}

/// The segment id and kind in a file name; `None` if the file is not a segment.
pub(crate) fn parse_segment(name: &str) -> Option<(SegmentId, SegmentKind)> {
    let (id, extension) = name.split_once('.')?;
    let kind = SegmentKind::ALL.into_iter().find(|kind| kind.extension() == extension)?;
    Some((parse_id(id)?, kind))
}

fn is_lower_hex(byte: u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'a'..=b'f')
}

fn parse_id(id: &str) -> Option<SegmentId> {
    // `from_str_radix` alone would also accept a sign, capitals and fewer digits.
    if id.len() != ID_DIGITS || !id.bytes().all(is_lower_hex) {
        return None;
    }
    Some(SegmentId(u64::from_str_radix(id, 16).ok()?))
}

/// The file name of a backup's manifest.
pub(crate) fn backup(number: u64) -> String {
    format!("{number:08}.backup")
}

/// The backup number in a file name; `None` if the file is not the manifest of a backup.
pub(crate) fn parse_backup(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".backup")?.parse().ok()?;
    // The comparison rejects other spellings of the number, such as `1.backup`.
    (backup(number) == name).then_some(number)
}

/// The file name of a backed-up segment. An id alone is not unique there: a restored store continues with the
/// same ids, and every backup has its own part of the active segment.
pub(crate) fn backed_up(segment: &SegmentDescription) -> String {
    let nonce = u128::from_be_bytes(segment.nonce);
    format!("{:016x}-{nonce:032x}-{:016x}.{}", segment.id.0, length_of(segment), segment.kind.extension())
}

/// The name of a segment while a backup copies it. The length in the name is 0, so that a later backup finds
/// the file even if the segment has grown.
pub(crate) fn partial(segment: &SegmentDescription) -> String {
    backed_up(&SegmentDescription { sealed: None, ..segment.clone() }) + UNFINISHED
}

/// The name and the length of the longest finished copy of a segment. `names` are the files in the directory
/// of backed-up segments.
pub(crate) fn longest_copy<'a>(
    names: &'a BTreeSet<String>,
    segment: &SegmentDescription,
) -> Option<(&'a str, u64)> {
    let this_id = format!("{:016x}", segment.id.0);
    let next_id = format!("{:016x}", segment.id.next().0);
    // The copies of one segment sort by their lengths, so the last copy is the longest.
    for name in names.range(this_id..next_id).rev() {
        if let Some(length) = backed_up_length(name, segment) {
            return Some((name.as_str(), length));
        }
    }
    None
}

/// The backed-up segment that a marker names; `None` if the file is not a marker.
pub(crate) fn parse_marker(name: &str) -> Option<&str> {
    let marked_file = name.strip_suffix(DAMAGED).or_else(|| name.strip_suffix(ABANDONED))?;
    is_backed_up(marked_file).then_some(marked_file)
}

/// How many bytes of this segment the backed-up file `name` has; `None` if it belongs to another segment or
/// is unfinished.
fn backed_up_length(name: &str, segment: &SegmentDescription) -> Option<u64> {
    /// The id and the nonce, each with a hyphen after it.
    const PREFIX_BYTES: usize = ID_DIGITS + 1 + NONCE_DIGITS + 1;
    let own_name = backed_up(segment);
    let id_and_nonce = own_name.get(..PREFIX_BYTES)?;
    let (length, extension) = name.strip_prefix(id_and_nonce)?.split_once('.')?;
    if extension != segment.kind.extension() || length.len() != LENGTH_DIGITS {
        return None;
    }
    u64::from_str_radix(length, 16).ok()
}

/// Whether a backup may have created a file with this name among the segments.
pub(crate) fn is_backed_up(name: &str) -> bool {
    let final_name = name.trim_suffix(UNFINISHED);
    let Some((numbers, extension)) = final_name.split_once('.') else { return false };
    let widths: Vec<usize> = numbers.split('-').map(str::len).collect();
    let has_three_numbers = widths == [ID_DIGITS, NONCE_DIGITS, LENGTH_DIGITS]
        && numbers.bytes().all(|byte| byte == b'-' || is_lower_hex(byte));
    has_three_numbers && SegmentKind::ALL.into_iter().any(|kind| kind.extension() == extension)
}

/// Whether a store may have created a file with this name. The short-lived [`SPOOL`] names do not count.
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
    use crate::format::catalog::{Sealed, SegmentDescription};
    use crate::format::segment_header::SegmentKind;
    use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence};

    #[test]
    fn the_names_of_backups_round_trip_and_nothing_else_parses() {
        // The manifests of backups. A number may outgrow its eight digits.
        for number in [1, 99_999_999, 100_000_000] {
            assert_eq!(parse_backup(&backup(number)), Some(number));
        }
        for name in ["1.backup", "00000001.backup.new", "0000000x.backup", "+0000001.backup", "00000001"] {
            assert_eq!(parse_backup(name), None, "{name}");
        }

        // Backed-up segments.
        let segment = SegmentDescription {
            id: SegmentId(0xdead_beef),
            kind: SegmentKind::Log,
            nonce: [0xab; 16],
            base: LogOffset(0),
            first_frame: FrameNumber(1),
            sealed: Some(Sealed { length: 4096, last_frame: FrameNumber(1), last_sequence: Sequence(1) }),
            payload_checksum: 0,
            payload_length: 0,
        };
        let name = backed_up(&segment);
        assert!(is_backed_up(&name) && is_backed_up(&format!("{name}.new")), "{name}");
        assert_eq!(backed_up_length(&name, &segment), Some(length_of(&segment)));
        assert_eq!(backed_up_length(&format!("{name}.new"), &segment), None, "not finished");
        assert_eq!(backed_up_length(&name.replacen('0', "1", 1), &segment), None, "another segment");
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

        // Wrong widths, digits, signs and extensions.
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
