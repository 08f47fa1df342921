//! The keys of an application. Each key has a prefix that it shares with a few others.
//!
//! Invariant: a key follows from its number, so every store gets the same keys.

use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use pentad_ycsb::scramble;

use crate::error::{Error, Result};

pub(super) const ORDERS_PER_USER: u64 = 10;
const TENANTS: u64 = 100;
/// LMDB refuses keys above 511 bytes, and a key adds some bytes to its path.
const PATH_BYTES_MAX: usize = 480;
const RANDOM_BYTES: usize = 16;
/// About 15 of a million random keys share this many bytes.
const RANDOM_PREFIX_BYTES: usize = 2;
const PAGES_PER_DIRECTORY: u64 = 10;
const SITES: u64 = 10_000;
/// The parts of a URL. Their lengths differ, so the keys' lengths do too.
const WORDS: [&str; 8] = ["art", "news", "river", "garden", "market", "science", "mountain", "photography"];

pub(super) enum KeyKind {
    /// `tenant/007/user/…/order/00000012`. The prefix names a user.
    Parts,
    /// These paths, repeated below `host/0000`, `host/0001` and so on. The prefix names a directory.
    Paths(Vec<Vec<u8>>),
    Random,
    /// `https://www.river-417.example/garden/…/news-market-3.html`. The prefix names a directory of a site.
    Urls,
}

impl KeyKind {
    /// The files of a directory tree, in a fixed random order. Follows no link, and skips forbidden directories.
    pub(super) fn paths_below(root: &Path) -> Result<Self> {
        let mut directories = vec![fs::canonicalize(root).map_err(Error::file(root))?];
        let mut paths = Vec::new();
        while let Some(directory) = directories.pop() {
            let entries = match fs::read_dir(&directory) {
                Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => continue,
                entries => entries.map_err(Error::file(&directory))?,
            };
            for entry in entries {
                let entry = entry.map_err(Error::file(&directory))?;
                let path = entry.path();
                if entry.file_type().map_err(Error::file(&path))?.is_dir() {
                    directories.push(path);
                } else if path.as_os_str().len() <= PATH_BYTES_MAX {
                    paths.push(path.into_os_string().into_vec());
                }
            }
        }
        if paths.is_empty() {
            return Err(Error::Usage(format!(
                "{} has no files; name another tree with --paths",
                root.display()
            )));
        }
        paths.sort_by_cached_key(|path| pentad_engine::key_hash(path));
        Ok(Self::Paths(paths))
    }

    /// The key that a load of `rows` rows writes as its row `number`.
    pub(super) fn key(&self, number: u64, rows: u64) -> Vec<u8> {
        match self {
            Self::Parts => {
                let users = rows / ORDERS_PER_USER;
                let user = number % users;
                let order = number / users;
                format!("tenant/{:03}/user/{:016x}/order/{order:08}", user % TENANTS, scramble(user))
                    .into_bytes()
            }
            Self::Paths(paths) => {
                let count = paths.len() as u64;
                let host = format!("host/{:04}", number / count);
                [host.as_bytes(), &paths[(number % count) as usize]].concat()
            }
            Self::Random => random_bytes::<RANDOM_BYTES>(number).to_vec(),
            Self::Urls => url(number, rows).into_bytes(),
        }
    }

    pub(super) fn prefix<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        match self {
            Self::Parts | Self::Paths(_) | Self::Urls => {
                &key[..=key.iter().rposition(|byte| *byte == b'/').expect("these keys have a slash")]
            }
            Self::Random => &key[..RANDOM_PREFIX_BYTES],
        }
    }

    /// A new key with the prefix of `key`. Each `serial` gives another one.
    pub(super) fn sibling(&self, key: &[u8], serial: u64) -> Vec<u8> {
        let prefix = self.prefix(key);
        match self {
            Self::Parts | Self::Paths(_) | Self::Urls => {
                [prefix, format!("{:08}", ORDERS_PER_USER + serial).as_bytes()].concat()
            }
            Self::Random => [prefix, &random_bytes::<RANDOM_BYTES>(!serial)[prefix.len()..]].concat(),
        }
    }
}

/// Consecutive numbers lie on different sites, as in a crawl.
fn url(number: u64, rows: u64) -> String {
    let directories = rows / PAGES_PER_DIRECTORY;
    let directory = scramble(number % directories);
    let page = number / directories;
    let site = directory % SITES;
    let word = |seed: u64| WORDS[scramble(seed) as usize % WORDS.len()];
    let host = word(site);
    let section = word(directory);
    let first = word(number);
    let second = word(!number);
    format!("https://www.{host}-{site}.example/{section}/{directory:016x}/{first}-{second}-{page}.html")
}

/// Different numbers give different bytes. `N` is a multiple of 8.
pub(super) fn random_bytes<const N: usize>(number: u64) -> [u8; N] {
    let mut bytes = [0; N];
    let mut word = number;
    for chunk in bytes.as_chunks_mut().0 {
        word = scramble(word.wrapping_add(1));
        *chunk = word.to_be_bytes();
    }
    bytes
}
