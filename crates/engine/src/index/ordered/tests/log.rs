//! A log of keys for tests. Addresses are consecutive numbers, and entries can be removed or damaged. Also a
//! random generator and the shapes of keys.

use std::collections::BTreeSet;
use std::sync::RwLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use pentad_testkit::Random;

use crate::format::address::Address;
use crate::index::VersionKind;
use crate::index::ordered::run::{Keys, Missing};

pub(super) const VALUE: VersionKind = VersionKind::Value { deadline: None };

#[derive(Debug, Default)]
pub(super) struct Log {
    keys: RwLock<Vec<Option<Box<[u8]>>>>,
    damaged: RwLock<BTreeSet<Address>>,
    reads: AtomicUsize,
}

impl Log {
    /// Writes an entry with this key.
    pub(super) fn append(&self, key: &[u8]) -> Address {
        let mut keys = self.keys.write().unwrap();
        keys.push(Some(key.into()));
        Address::new(keys.len() as u64)
    }

    /// Removes the segment of an entry.
    pub(super) fn remove(&self, address: Address) {
        self.keys.write().unwrap()[index(address)] = None;
    }

    /// Makes an entry unreadable.
    pub(super) fn damage(&self, address: Address) {
        self.damaged.write().unwrap().insert(address);
    }

    /// The key of an entry.
    pub(super) fn key_at(&self, address: Address) -> Option<Vec<u8>> {
        self.keys.read().unwrap()[index(address)].as_deref().map(<[u8]>::to_vec)
    }

    /// Keys read through [`Keys`] since the last call.
    pub(super) fn take_reads(&self) -> usize {
        self.reads.swap(0, Ordering::Relaxed)
    }
}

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
    /// Short, of few different bytes: the empty key, keys that begin with each other, zeros and 0xFF.
    Tiny,
    /// Sixteen random bytes.
    Random,
    /// `user:` and twelve digits.
    User,
    /// A path of several levels.
    Path,
    /// Many bytes in common, then a few of two kinds. A run cuts some of these keys.
    Shared,
    /// A common prefix that is longer than the part that a run stores.
    Far,
    /// As long as keys may be.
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
    /// A key of this shape, one of about `variety`.
    pub(super) fn key(self, random: &mut Random, variety: usize) -> Vec<u8> {
        match self {
            Self::Tiny => {
                let length = random.index(7);
                random.picks(length, &[0, 1, b'a', 0xFF])
            }
            Self::Random => {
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
                let fork = random.index(3);
                let prefix = [vec![b'y'; 10 + fork], vec![b'z'; 600]].concat();
                [prefix, random.picks(length, &[0, 7, 9, 0xFF])].concat()
            }
            Self::Longest => {
                let number = random.index(variety.min(9));
                let mut key = vec![b'l'; 65_535];
                key[65_535 - number * 7 - 1] = b'k' + u8::try_from(number % 3).unwrap();
                key
            }
            Self::Any => {
                let shapes = [Self::Tiny, Self::Random, Self::User, Self::Path, Self::Shared, Self::Far];
                let shape = if random.index(200) == 0 { Self::Longest } else { shapes[random.index(6)] };
                shape.key(random, variety)
            }
        }
    }
}
