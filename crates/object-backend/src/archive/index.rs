//! `Index`: the names and chunks of the files of an archive.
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

const HEAD: &str = "Pentad archive, format 1\n";

/// Precedes the hash in the name of a chunk. Older programs fill these places with random digits.
const HASH_TAG: &str = "5eed0c0de5";

/// A part of a file, in an object of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Chunk {
    pub(super) name: String,
    /// The range of the chunk in the file.
    pub(super) start: u64,
    pub(super) end: u64,
}

impl Chunk {
    /// The chunk that has `bytes` from `start` on. Equal bytes have the same name within a generation.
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

    /// Whether the name has the hash of other bytes.
    pub(super) fn contradicts(&self, bytes: &[u8]) -> bool {
        self.name
            .split_once('-')
            .is_some_and(|(_, hash)| hash.starts_with(HASH_TAG) && hash != tagged_hash(bytes))
    }
}

/// 32 hexadecimal digits: the tag, and the upper 88 bits of XXH3.
fn tagged_hash(bytes: &[u8]) -> String {
    format!("{HASH_TAG}{:022x}", xxhash_rust::xxh3::xxh3_128(bytes) >> 40)
}

/// All files.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// For each name, a position in `files`.
    pub(super) names: BTreeMap<String, usize>,
    pub(super) files: Vec<Vec<Chunk>>,
}

/// The length of the file with these chunks.
pub(super) fn length_of(chunks: &[Chunk]) -> u64 {
    chunks.last().map_or(0, |chunk| chunk.end)
}

impl Index {
    /// The files that have names.
    pub(super) fn named(&self) -> impl Iterator<Item = (Vec<&str>, &[Chunk])> {
        let mut names: BTreeMap<usize, Vec<&str>> = BTreeMap::new();
        for (name, file) in &self.names {
            names.entry(*file).or_default().push(name);
        }
        names.into_iter().map(|(file, names)| (names, &self.files[file][..]))
    }

    /// The chunks of the files that have names.
    pub(super) fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.named().flat_map(|(_, chunks)| chunks)
    }

    pub(super) fn encode(&self) -> String {
        let mut text = HEAD.to_owned();
        for (names, chunks) in self.named() {
            text.push_str("file\n");
            text.extend(names.iter().map(|name| format!("name {name}\n")));
            text.extend(
                chunks.iter().map(|chunk| format!("chunk {} {}\n", chunk.name, chunk.end - chunk.start)),
            );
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
        for line in text.strip_prefix(HEAD)?.lines() {
            if line == "file" {
                index.files.push(Vec::new());
            } else if let Some(name) = line.strip_prefix("name ") {
                index.names.insert(name.to_owned(), index.files.len().checked_sub(1)?);
            } else {
                let (name, length) = line.strip_prefix("chunk ")?.split_once(' ')?;
                let chunks = index.files.last_mut()?;
                let start = length_of(chunks);
                chunks.push(Chunk {
                    name: name.to_owned(),
                    start,
                    end: start.checked_add(length.parse().ok()?)?,
                });
            }
        }
        Some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::Index;

    const GOLDEN: &str =
        "Pentad archive, format 1\nfile\nname a\nname b\nchunk x 3\nchunk y 4\nchecksum a1105efb\n";

    #[test]
    fn the_format_stays_and_every_cut_or_changed_byte_is_noticed() {
        let index = Index::decode(GOLDEN.as_bytes()).unwrap();
        assert_eq!(index.files[index.names["b"]][1].end, 7);
        assert_eq!(index.encode(), GOLDEN);
        for at in 0..GOLDEN.len() {
            let mut bytes = GOLDEN.as_bytes().to_vec();
            bytes[at] ^= 1;
            assert!(Index::decode(&bytes).is_none() && Index::decode(&bytes[..at]).is_none(), "{at}");
        }
    }
}
