//! Changes to the files of a store, selected by the input of a fuzz target.
//!
//! A target starts from the image of a seed. Each call of `edit` takes a file and an action from the input.
//! The action removes, copies, renames or exchanges the file, or changes its bytes.
//!
//! The numbers of the actions, and the order in which they read the input, give the saved corpus its meaning.

use std::path::{Path, PathBuf};

use super::seeds::{Image, STORE};
use super::source::Source;
use crate::format::bytes::u64_at;
use crate::format::{NUMBERS_END, names};

/// The greatest length of an edited file, so that an input cannot demand much memory.
const FILE_BYTES_MAX: usize = 64 << 10;
/// Possible names of files: those of a store, a meaningless one, and segments that the seeds do not have.
const NAMES: [&str; 14] = [
    names::IDENTITY,
    names::IDENTITY_NEW,
    names::LOCK,
    names::CREATING,
    names::RESERVE,
    names::CATALOGS[0],
    names::CATALOGS[1],
    names::CATALOGS_NEW[0],
    "stranger",
    "0000000000000001.log",
    "0000000000000002.log",
    "0000000000000004.log",
    "0000000000000001.compacted",
    "ffffffffffffffff.stream",
];
/// Numbers at or next to limits.
const NUMBERS: [u64; 10] = [0, 1, 2, 8, 64, 128, u32::MAX as u64, NUMBERS_END - 1, NUMBERS_END, u64::MAX];

// The actions on whole files.
const REMOVE_FILE: u8 = 0;
const COPY_FILE: u8 = 1;
const RENAME_FILE: u8 = 2;
const EXCHANGE_FILES: u8 = 3;
// The actions on the bytes of a file.
const TRUNCATE: u8 = 4;
const APPEND_ZEROS: u8 = 5;
const WRITE_ANY_NUMBER: u8 = 6;
const WRITE_LIMIT_NUMBER: u8 = 7;
const ADJUST_NUMBER: u8 = 8;
const COPY_FROM_DONOR: u8 = 9;
const REMOVE_BYTES: u8 = 10;
/// The number of actions. The last action, 11, overwrites a few bytes with bytes of the input.
const ACTIONS: u8 = 12;

/// Changes one file of `image`, if there is any.
pub(super) fn edit(image: &mut Image, source: &mut Source<'_>) {
    let Some(path) = choose_file(image, source) else { return };
    let action = source.byte() % ACTIONS;
    match action {
        REMOVE_FILE => {
            image.remove(&path);
        }
        COPY_FILE => {
            let bytes = image[&path].clone();
            image.insert(choose_new_path(source), bytes);
        }
        RENAME_FILE => {
            let new_path = choose_new_path(source);
            let bytes = image.remove(&path).unwrap_or_default();
            image.insert(new_path, bytes);
        }
        EXCHANGE_FILES => {
            let second_path = choose_file(image, source).unwrap_or_else(|| path.clone());
            let bytes = image[&path].clone();
            let second_bytes = image.insert(second_path, bytes).unwrap_or_default();
            image.insert(path, second_bytes);
        }
        _ => {
            let donor = image.values().nth(source.below(image.len())).cloned().unwrap_or_default();
            if let Some(bytes) = image.get_mut(&path) {
                edit_bytes(bytes, &donor, action, source);
                bytes.truncate(FILE_BYTES_MAX);
            }
        }
    }
}

/// The path of an existing file; `None` if the image is empty.
fn choose_file(image: &Image, source: &mut Source<'_>) -> Option<PathBuf> {
    image.keys().nth(source.below(image.len())).cloned()
}

/// The destination of a copy or a rename. It may replace an existing file.
fn choose_new_path(source: &mut Source<'_>) -> PathBuf {
    Path::new(STORE).join(NAMES[source.below(NAMES.len())])
}

/// Changes bytes of one file. `donor` is a file to copy from.
fn edit_bytes(bytes: &mut Vec<u8>, donor: &[u8], action: u8, source: &mut Source<'_>) {
    let at = source.below(bytes.len() + 1);
    // Fields begin on multiples of four or eight, so an aligned word covers whole fields.
    let aligned = at - at % 8;
    match action {
        TRUNCATE => bytes.truncate(at),
        APPEND_ZEROS => {
            let new_length = bytes.len() + source.below(FILE_BYTES_MAX);
            bytes.resize(new_length.min(FILE_BYTES_MAX), 0);
        }
        WRITE_ANY_NUMBER => overwrite(bytes, aligned, &source.number().to_le_bytes()),
        WRITE_LIMIT_NUMBER => {
            let number = NUMBERS[source.below(NUMBERS.len())];
            overwrite(bytes, aligned, &number.to_le_bytes());
        }
        ADJUST_NUMBER => adjust_number(bytes, aligned, source),
        COPY_FROM_DONOR => copy_from_donor(bytes, aligned, donor, source),
        REMOVE_BYTES => {
            let length = source.below(256);
            let end = (at + length).min(bytes.len());
            bytes.drain(at..end);
        }
        _ => {
            let length = 1 + source.below(16);
            let piece = source.take(length);
            overwrite(bytes, at, piece);
        }
    }
}

/// Raises or lowers the number of 8 bytes at `at` by up to 255.
fn adjust_number(bytes: &mut [u8], at: usize, source: &mut Source<'_>) {
    let old = bytes.get(at..at + 8).map_or(0, |field| u64_at(field, 0));
    let step = u64::from(source.byte());
    let is_raised = source.byte().is_multiple_of(2);
    let new = if is_raised { old.wrapping_add(step) } else { old.wrapping_sub(step) };
    overwrite(bytes, at, &new.to_le_bytes());
}

/// Takes up to 1 KiB of `donor`, and either writes it over the bytes at `at` or inserts it there.
fn copy_from_donor(bytes: &mut Vec<u8>, at: usize, donor: &[u8], source: &mut Source<'_>) {
    let from = source.below(donor.len() + 1);
    let length = 1 + source.below(1024);
    let piece: Vec<u8> = donor[from..].iter().copied().take(length).collect();
    let overwrites = source.byte().is_multiple_of(2);
    if overwrites {
        overwrite(bytes, at, &piece);
    } else {
        bytes.splice(at..at, piece);
    }
}

/// Writes `piece` at `at`, but not beyond the end of the file.
fn overwrite(bytes: &mut [u8], at: usize, piece: &[u8]) {
    let length = piece.len().min(bytes.len() - at);
    bytes[at..at + length].copy_from_slice(&piece[..length]);
}

#[cfg(test)]
mod tests {
    use super::super::seeds;
    use super::{FILE_BYTES_MAX, edit};
    use crate::fuzzing::{Mutator, Source};

    #[test]
    fn edits_change_most_images_and_never_make_a_big_one() {
        let mut mutator = Mutator::new(1);
        let mut changed = 0;
        for number in 0..1_000 {
            let before = seeds::image(number % seeds::COUNT);
            let mut after = before.clone();
            let input = mutator.next_input(&[vec![0; 16]]);
            edit(&mut after, &mut Source::new(&input));
            changed += usize::from(before != after);
            assert!(after.values().all(|bytes| bytes.len() <= FILE_BYTES_MAX), "{input:?}");
        }
        assert!(changed > 500, "{changed}");
    }
}
