//! `Index`: the table of contents of an archive, and its format.
//!
//! The index is text, so that a person can reassemble a file without this program:
//!
//! ```text
//! Pentad archive, format 1
//! file
//! name NAME             once for each name of the file
//! chunk NAME LENGTH     once for each chunk, in their order
//! checksum XXXXXXXX     after the last file: CRC-32 of all lines before
//! ```

use std::collections::BTreeMap;

/// The first line of an index.
const FIRST_LINE: &str = "Pentad archive, format 1\n";

/// Precedes the hash in the name of a chunk, and so marks the name as a hash. Older versions of Pentad give
/// their chunks random digits instead, which cannot be checked.
const HASH_TAG: &str = "5eed0c0de5";

/// The name of a chunk has room for 32 hexadecimal digits. The tag takes 10 of them, in place of this many
/// low bits of the 128-bit hash.
const DROPPED_HASH_BITS: u32 = 40;

/// A part of a file, in an object of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Chunk {
    /// The name of the object: the generation in 12 digits, a dash, and 32 hexadecimal digits.
    pub(super) name: String,
    /// The offset of the chunk in the file.
    pub(super) start: u64,
    /// The offset after its last byte.
    pub(super) end: u64,
}

impl Chunk {
    /// The chunk for `bytes`, which begin at the offset `start` of their file. Within a generation, equal
    /// bytes get the same name.
    pub(super) fn of(generation: u64, start: u64, bytes: &[u8]) -> Self {
        Self {
            name: format!("{generation:012}-{}", tagged_hash(bytes)),
            start,
            end: start + bytes.len() as u64,
        }
    }

    pub(super) fn length(&self) -> u64 {
        self.end - self.start
    }

    /// Whether the name of the chunk has a hash that is not the hash of `bytes`.
    pub(super) fn contradicts(&self, bytes: &[u8]) -> bool {
        let Some((_generation, hash)) = self.name.split_once('-') else { return false };
        hash.starts_with(HASH_TAG) && hash != tagged_hash(bytes)
    }
}

/// 32 hexadecimal digits: the tag, and the upper 88 bits of XXH3.
fn tagged_hash(bytes: &[u8]) -> String {
    format!("{HASH_TAG}{:022x}", xxhash_rust::xxh3::xxh3_128(bytes) >> DROPPED_HASH_BITS)
}

/// All files of an archive.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// For each name, the position of its file in `files`.
    pub(super) names: BTreeMap<String, usize>,
    /// The chunks of each file, in order. A file without a name stays here, but is not encoded.
    pub(super) files: Vec<Vec<Chunk>>,
}

pub(super) fn length_of(chunks: &[Chunk]) -> u64 {
    chunks.last().map_or(0, |chunk| chunk.end)
}

impl Index {
    /// The names and the chunks of each file that has a name.
    pub(super) fn named(&self) -> impl Iterator<Item = (Vec<&str>, &[Chunk])> {
        let mut names_by_file: BTreeMap<usize, Vec<&str>> = BTreeMap::new();
        for (name, file) in &self.names {
            names_by_file.entry(*file).or_default().push(name);
        }
        names_by_file.into_iter().map(|(file, names)| (names, &self.files[file][..]))
    }

    /// The chunks of the files that have names.
    pub(super) fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.named().flat_map(|(_, chunks)| chunks)
    }

    pub(super) fn encode(&self) -> String {
        let mut text = FIRST_LINE.to_owned();
        for (names, chunks) in self.named() {
            text.push_str("file\n");
            text.extend(names.iter().map(|name| format!("name {name}\n")));
            text.extend(chunks.iter().map(|chunk| format!("chunk {} {}\n", chunk.name, chunk.length())));
        }
        format!("{text}checksum {:08x}\n", crc32fast::hash(text.as_bytes()))
    }

    /// Returns `None` if the bytes are damaged, or of another format.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (text, checksum) = str::from_utf8(bytes).ok()?.rsplit_once("checksum ")?;
        if checksum != format!("{:08x}\n", crc32fast::hash(text.as_bytes())) {
            return None;
        }
        let mut index = Self::default();
        for line in text.strip_prefix(FIRST_LINE)?.lines() {
            if line == "file" {
                index.files.push(Vec::new());
            } else if let Some(name) = line.strip_prefix("name ") {
                let current_file = index.files.len().checked_sub(1)?;
                index.names.insert(name.to_owned(), current_file);
            } else {
                let (name, length) = line.strip_prefix("chunk ")?.split_once(' ')?;
                let chunks = index.files.last_mut()?;
                let start = length_of(chunks);
                let end = start.checked_add(length.parse().ok()?)?;
                chunks.push(Chunk { name: name.to_owned(), start, end });
            }
        }
        Some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::Index;

    /// One file with the names `a` and `b`, and with chunks of 3 and 4 bytes.
    const GOLDEN: &str =
        "Pentad archive, format 1\nfile\nname a\nname b\nchunk x 3\nchunk y 4\nchecksum a1105efb\n";

    #[test]
    fn the_format_stays_and_every_cut_or_changed_byte_is_noticed() {
        let index = Index::decode(GOLDEN.as_bytes()).unwrap();
        assert_eq!(index.files[index.names["b"]][1].end, 7);
        assert_eq!(index.encode(), GOLDEN);

        // Flip a bit of each byte, and cut the text before each byte.
        for at in 0..GOLDEN.len() {
            let mut bytes = GOLDEN.as_bytes().to_vec();
            bytes[at] ^= 1;
            assert!(Index::decode(&bytes).is_none() && Index::decode(&bytes[..at]).is_none(), "{at}");
        }
    }
}
