//! Test data for the ordered index: a fake log, and random keys of several shapes.
//!
//! A run stores only the first 127 bytes of a key, and reads the rest from the log. So the fake [`Log`] holds
//! only keys. Its addresses are the numbers from 1 on, and a test can remove or damage any entry.

use std::collections::BTreeSet;
use std::sync::RwLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use pentad_testkit::Random;

use crate::format::address::Address;
use crate::index::VersionKind;
use crate::index::ordered::run::{Keys, Missing};

/// A value without a deadline.
pub(super) const VALUE: VersionKind = VersionKind::Value { deadline: None };

#[derive(Debug, Default)]
pub(super) struct Log {
    /// The key of each entry, or `None` if the entry was removed.
    keys: RwLock<Vec<Option<Box<[u8]>>>>,
    damaged: RwLock<BTreeSet<Address>>,
    /// The number of keys that the index has asked for.
    reads: AtomicUsize,
}

impl Log {
    /// Writes an entry with this key.
    pub(super) fn append(&self, key: &[u8]) -> Address {
        let mut keys = self.keys.write().unwrap();
        keys.push(Some(key.into()));
        Address::new(keys.len() as u64)
    }

    /// Removes an entry, as compaction does when it removes the segment.
    pub(super) fn remove(&self, address: Address) {
        self.keys.write().unwrap()[index(address)] = None;
    }

    /// Makes an entry unreadable.
    pub(super) fn damage(&self, address: Address) {
        self.damaged.write().unwrap().insert(address);
    }

    /// The key of an entry, unless it was removed. This ignores damage, and does not count as a read.
    pub(super) fn key_at(&self, address: Address) -> Option<Vec<u8>> {
        self.keys.read().unwrap()[index(address)].as_deref().map(<[u8]>::to_vec)
    }

    /// The number of keys that the index has asked for since the last call.
    pub(super) fn take_reads(&self) -> usize {
        self.reads.swap(0, Ordering::Relaxed)
    }
}

/// The position of an entry in `Log::keys`.
fn index(address: Address) -> usize {
    usize::try_from(address.get()).unwrap() - 1
}

impl Keys for Log {
    fn key(&self, address: Address) -> Result<Vec<u8>, Missing> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        if self.damaged.read().unwrap().contains(&address) {
            return Err(Missing::Damaged);
        }
        self.key_at(address).ok_or(Missing::Gone)
    }
}

/// The shape of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// Up to six bytes of four values. These keys include the empty key, prefixes of each other, zeros and
    /// 0xFF.
    Tiny,
    /// Sixteen random bytes.
    Random,
    /// `user:` and twelve digits.
    User,
    /// A path of several levels.
    Path,
    /// 120 common bytes, then up to 19 bytes of two values. So the keys end on both sides of the 127 stored
    /// bytes.
    Shared,
    /// One of three prefixes of over 600 bytes, then up to three bytes. Keys with the same prefix differ only
    /// in the log.
    Far,
    /// 65,535 bytes, the largest length of a key. They differ only near their ends.
    Longest,
    /// Any of these.
    Any,
}

pub(super) const SHAPES: [Shape; 8] = [
    Shape::Tiny,
    Shape::Random,
    Shape::User,
    Shape::Path,
    Shape::Shared,
    Shape::Far,
    Shape::Longest,
    Shape::Any,
];

impl Shape {
    /// A random key of this shape. There are at most `variety` distinct keys, except for the shapes `Tiny`,
    /// `Shared` and `Far`, which ignore it, and for `Any`.
    pub(super) fn key(self, random: &mut Random, variety: usize) -> Vec<u8> {
        match self {
            Self::Tiny => {
                let length = random.index(7);
                random.picks(length, &[0, 1, b'a', 0xFF])
            }
            Self::Random => {
                // The same seed gives the same key, so keys repeat.
                let mut seeded = Random::new(random.index(variety) as u64);
                (0..16).map(|_| u8::try_from(seeded.index(256)).unwrap()).collect()
            }
            Self::User => format!("user:{:012}", random.index(variety)).into_bytes(),
            Self::Path => {
                let number = random.index(variety);
                let tenant = number % 7;
                let project = number / 7 % 11;
                let file = number / 77;
                format!(
                    "/srv/objects/tenant-{tenant:06}/projects/project-{project:04}/reports/{file:08}.parquet"
                )
                .into_bytes()
            }
            Self::Shared => {
                let length = random.index(20);
                [vec![b'x'; 120], random.picks(length, &[0, 0xFF])].concat()
            }
            Self::Far => {
                let length = random.index(4);
                let prefix_number = random.index(3);
                let prefix = [vec![b'y'; 10 + prefix_number], vec![b'z'; 600]].concat();
                [prefix, random.picks(length, &[0, 7, 9, 0xFF])].concat()
            }
            Self::Longest => {
                let number = random.index(variety.min(9));
                let mut key = vec![b'l'; 65_535];
                // One byte near the end becomes `k`, `l` or `m`.
                let position = key.len() - 1 - number * 7;
                key[position] = b'k' + u8::try_from(number % 3).unwrap();
                key
            }
            Self::Any => {
                let shapes = [Self::Tiny, Self::Random, Self::User, Self::Path, Self::Shared, Self::Far];
                // The longest keys are slow, so they are rare.
                let shape = if random.index(200) == 0 { Self::Longest } else { shapes[random.index(6)] };
                shape.key(random, variety)
            }
        }
    }
}
