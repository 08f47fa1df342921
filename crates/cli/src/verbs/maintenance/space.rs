//! Measures the live entries of a store, for `stats`.
//!
//! `Space` has the keys and the estimated bytes of one namespace, and becomes one row of the report.
//! `LiveSize` has the bytes of all namespaces of a store in a directory, for the chart of its space.

use pentad_engine::Store;
use pentad_keyspace::is_registry;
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
    /// An estimate. `None` in a bucket, and for a token that cannot read all keys.
    pub(super) bytes: Option<u64>,
}

impl Space {
    /// Measures `place`. If `place` is the main keyspace, the result also has every namespace.
    pub(super) fn of_all(place: &Place) -> Result<Vec<Self>> {
        let mut spaces = vec![Self::of(place)?];
        let is_namespace = !place.name().is_empty();
        if is_namespace {
            return Ok(spaces);
        }
        let names = match wait(place.namespaces(place.consistency())) {
            // A limited token cannot list the namespaces.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Vec::new(),
            namespaces => namespaces?.names,
        };
        for name in names {
            match place.part(&name).and_then(|namespace| Self::of(&namespace)) {
                // A registry of tables or feeds is internal, so it appears only if it has keys.
                Ok(space) if is_registry(&name) && space.keys == 0 => {}
                Ok(space) => spaces.push(space),
                // Another client has dropped the namespace since it was listed.
                Err(Failure::Absent(_)) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(spaces)
    }

    fn of(place: &Place) -> Result<Self> {
        let bytes = estimate_bytes(place)?;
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

fn estimate_bytes(place: &Place) -> Result<Option<u64>> {
    if !place.capabilities().estimates {
        return Ok(None);
    }
    let view = wait(place.view(place.at()));
    match view.and_then(|view| wait(view.estimate(KeyRange::ALL))) {
        Ok(estimate) => Ok(Some(estimate.bytes)),
        // A token for a prefix cannot measure the other keys.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The bytes that the live entries of all namespaces take on the disk.
pub(super) struct LiveSize {
    pub(super) bytes: u64,
    pub(super) is_estimate: bool,
}

impl LiveSize {
    /// Prefers the store's running total, because a sample can miss a few long values. That total is not
    /// available while it still includes a deleted range or a dropped namespace. Each keyspace is then
    /// sampled.
    pub(super) fn of(store: &Store) -> Result<Self> {
        if let Some(bytes) = store.live_disk_bytes() {
            return Ok(Self { bytes, is_estimate: false });
        }
        let mut keyspaces = vec![store.own_keyspace()];
        for name in store.namespaces() {
            keyspaces.extend(store.find_namespace(&name)?);
        }
        let mut estimated_bytes = 0;
        for keyspace in keyspaces {
            estimated_bytes += keyspace.snapshot()?.estimate::<&str>(..)?.bytes;
        }
        Ok(Self { bytes: estimated_bytes, is_estimate: true })
    }
}
