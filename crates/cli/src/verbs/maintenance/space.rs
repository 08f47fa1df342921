//! The space of each namespace, and of the whole store.

use pentad_engine::Store;
use pentad_keyspace::tables::CATALOG;
use pentad_keyspace::{ErrorKind, KeyRange, escape_key, wait};
use serde_json::{Value, json};

use crate::error::{Failure, Result};
use crate::place::Place;
use crate::text::human;

/// The entries of one namespace.
pub(super) struct Space {
    /// Empty for the main keyspace.
    name: String,
    keys: u64,
    /// An estimate; `None` in a bucket.
    pub(super) bytes: Option<u64>,
}

impl Space {
    /// The space of `place`, and of every namespace if `place` is the main keyspace.
    pub(super) fn of_all(place: &Place) -> Result<Vec<Self>> {
        let mut all = vec![Self::of(place)?];
        if !place.name().is_empty() {
            return Ok(all);
        }
        let names = match wait(place.namespaces(place.consistency())) {
            // A token for one namespace cannot list the others.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Vec::new(),
            namespaces => namespaces?.names,
        };
        for name in names {
            match place.part(&name, false).and_then(|part| Self::of(&part)) {
                // Another client has dropped it since.
                Err(Failure::Absent(_)) => {}
                // Other lists hide this namespace, so it appears only if it takes space.
                Ok(space) if name == CATALOG && space.keys == 0 => {}
                space => all.push(space?),
            }
        }
        Ok(all)
    }

    fn of(place: &Place) -> Result<Self> {
        let estimate = || wait(async { place.view(place.at()).await?.estimate(KeyRange::ALL).await });
        let bytes = match place.capabilities().estimates.then(estimate).transpose() {
            // A token for a prefix cannot measure the other keys.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => None,
            estimate => estimate?.map(|estimate| estimate.bytes),
        };
        Ok(Self { name: place.name().to_owned(), keys: place.extent()?.entries, bytes })
    }

    /// The label and the text of a row for people.
    pub(super) fn row(&self) -> (&'static str, String) {
        let keys = human::counted(self.keys, "key", "keys");
        let bytes = self.bytes.map(|bytes| format!(", about {}", human::bytes(bytes))).unwrap_or_default();
        match &*self.name {
            "" => ("main keyspace", format!("{keys}{bytes}")),
            name => ("namespace", format!("{}: {keys}{bytes}", escape_key(name.as_bytes()))),
        }
    }

    pub(super) fn object(&self) -> Value {
        json!({ "name": self.name, "keys": self.keys, "bytes": self.bytes })
    }
}

/// The bytes that the live entries of all namespaces take on the disk.
pub(super) struct LiveSize {
    pub(super) bytes: u64,
    pub(super) is_estimate: bool,
}

impl LiveSize {
    /// Samples only if the store's own figure is too high, because a sample can miss a few long values.
    pub(super) fn of(store: &Store) -> Result<Self> {
        if let Some(bytes) = store.live_disk_bytes() {
            return Ok(Self { bytes, is_estimate: false });
        }
        let mut keyspaces = vec![store.own_keyspace()];
        for name in store.namespaces() {
            keyspaces.extend(store.find_namespace(&name)?);
        }
        let mut sampled = 0;
        for keyspace in keyspaces {
            sampled += keyspace.snapshot()?.estimate::<&str>(..)?.bytes;
        }
        Ok(Self { bytes: sampled, is_estimate: true })
    }
}
