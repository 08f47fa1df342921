//! Bit flips in the system entries that register namespaces. A namespace never shows the keys of another one,
//! the known namespaces keep working, and a repair does not lose a namespace's keys because its name is lost.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{Rng, SimClock, SimDisk, SimRandom};
use pentad_engine::{Batch, ErrorKind, Options, Retention, Store, repair};

use crate::harness::images::{Image, edited};
use crate::harness::world::STORE;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

const NEW: &str = "/new";
/// The common prefix of all system entries about namespaces.
const MARK: &[u8] = b"pentad/";

/// A closed store with live and dropped namespaces, and its expected content; `""` is the store's own
/// keyspace.
pub(crate) struct Named {
    seed: u64,
    pub(crate) image: Image,
    pub(crate) state: BTreeMap<String, Rows>,
    dropped: Vec<Rows>,
}

/// The outcome of opening a store with a flipped bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpenOutcome {
    Refused,
    /// The store opens, but some facts about its namespaces are lost.
    Partly,
    Unharmed,
}

fn options(disk: &SimDisk, seed: u64) -> Options {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(SimClock::new(77)),
        random: Arc::new(SimRandom::new(seed)),
        background: false,
    };
    Options::new()
        .segment_bytes(4096)
        .checkpoint_bytes(if seed.is_multiple_of(4) { u64::MAX } else { 0 })
        .retention(Retention::Commits(0))
        .environment(environment)
}

/// The readable rows, and whether every row was readable.
fn rows_of(store: &Store) -> (Rows, bool) {
    let rows: Vec<_> = store.range::<&[u8]>(..).collect();
    let whole = rows.iter().all(Result::is_ok);
    (rows.into_iter().flatten().map(|(key, value)| (key.to_vec(), value.to_vec())).collect(), whole)
}

impl Named {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x4e07);
        let disk = SimDisk::new(seed);
        let store = options(&disk, seed).open(STORE).unwrap();
        let mut state = BTreeMap::from([(String::new(), Rows::new())]);
        let mut dropped = Vec::new();
        for step in 0..6 + rng.below(6) {
            let name = ["", "one", "two", "three", "four"][rng.index(5)];
            if rng.chance(150) && !name.is_empty() {
                store.drop_namespace(name).unwrap();
                dropped.extend(state.remove(name));
                continue;
            }
            let handle = if name.is_empty() { store.own_keyspace() } else { store.namespace(name).unwrap() };
            let rows: &mut Rows = state.entry(name.to_owned()).or_default();
            let mut batch = Batch::new();
            for _ in 0..1 + rng.below(3) {
                let key = format!("key {}", rng.below(5)).into_bytes();
                let value = format!("{name} of step {step}").into_bytes();
                batch.put(&key, &value[..]);
                rows.insert(key, value);
            }
            handle.commit(batch).unwrap();
            match rng.below(12) {
                0 => drop(store.compact().unwrap()),
                1 => store.checkpoint().unwrap(),
                _ => {}
            }
        }
        store.close().unwrap();
        Self { seed, image: disk.image(), state, dropped }
    }

    /// The position of every byte in and around the system entries about namespaces.
    pub(crate) fn places(&self) -> Vec<(PathBuf, usize)> {
        let mut places = Vec::new();
        for (path, bytes) in &self.image {
            if !path.extension().is_some_and(|kind| kind == "log" || kind == "compacted") {
                continue;
            }
            let starts = bytes.windows(MARK.len()).enumerate().filter(|(_, window)| *window == MARK);
            for (at, _) in starts {
                places
                    .extend((at.saturating_sub(16)..(at + 48).min(bytes.len())).map(|at| (path.clone(), at)));
            }
        }
        places
    }

    /// Flips a bit, then repairs and opens the store.
    pub(crate) fn flipped(&self, path: &Path, at: usize, bit: u64) -> OpenOutcome {
        let context = format!("seed {}, bit {bit} of byte {at} of {}", self.seed, path.display());
        let corrupt = edited(&self.image, path, |bytes| bytes[at] ^= 1 << bit);
        self.repaired(&corrupt, &context);
        let disk = SimDisk::from_image(1, &corrupt);
        match options(&disk, self.seed).open(STORE) {
            Ok(store) => self.opened(&store, &context),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::Damaged, "{context}: {error}");
                assert!(error.to_string().contains("nothing was changed"), "{context}: {error}");
                assert_eq!(disk.image(), corrupt, "{context}: a refused open changed something");
                OpenOutcome::Refused
            }
        }
    }

    /// Everything an open store says about its namespaces is true; for what it has lost it reports damage,
    /// never absence.
    fn opened(&self, store: &Store, context: &str) -> OpenOutcome {
        let is_damage = |error: &pentad_engine::Error| {
            assert_eq!(error.kind(), ErrorKind::Damaged, "{context}: {error}");
        };
        let mut partly = false;
        for (name, rows) in self.state.iter().filter(|(name, _)| !name.is_empty()) {
            match store.find_namespace(name) {
                Ok(Some(handle)) => self.shows(&handle, name, rows, context),
                Ok(None) => panic!("{context}: {name} is said not to be there"),
                Err(error) => {
                    is_damage(&error);
                    assert!(!store.namespaces().contains(name), "{context}");
                    is_damage(&store.drop_namespace(name).unwrap_err());
                    partly = true;
                }
            }
        }
        assert!(store.namespaces().iter().all(|name| self.state.contains_key(name)), "{context}: came back");
        match store.namespace("another") {
            Ok(another) => {
                assert_eq!(rows_of(&another), (Rows::new(), true), "{context}: a new one is not empty");
                for key in (0..5).map(|key| format!("key {key}")) {
                    assert!(another.get(&key).unwrap().is_none(), "{context}: a new one has {key}");
                }
                another.put("key", "value").unwrap();
            }
            Err(error) => {
                is_damage(&error);
                partly = true;
            }
        }
        assert_eq!(store.stats().namespaces_fault.is_some(), partly, "{context}: the reported fault");
        self.shows(&store.own_keyspace(), "", &self.state[""], context);
        if partly { OpenOutcome::Partly } else { OpenOutcome::Unharmed }
    }

    /// Checks the rows of a keyspace, and that it accepts writes.
    fn shows(&self, handle: &Store, name: &str, rows: &Rows, context: &str) {
        let (seen, whole) = rows_of(handle);
        assert!(
            seen.iter().all(|(key, value)| rows.get(key) == Some(value)),
            "{context}: {name:?} has {seen:?}"
        );
        assert!(!whole || seen == *rows, "{context}: {name:?} has {seen:?}");
        handle.put("written since", "value").unwrap();
        assert!(handle.get("written since").unwrap().is_some(), "{context}: {name:?}");
        handle.delete("written since").unwrap();
    }

    /// A repair succeeds, and every row is in its old namespace or in one that the report names.
    fn repaired(&self, corrupt: &Image, context: &str) {
        let disk = SimDisk::from_image(2, corrupt);
        let report = repair(Path::new(STORE), Path::new(NEW), &options(&disk, self.seed), &mut |_| {});
        let report = report.unwrap_or_else(|error| panic!("{context}: {error}"));
        let store = options(&disk, self.seed).open(NEW).unwrap();
        assert!(store.stats().namespaces_fault.is_none(), "{context}");
        let mut nameless = Vec::new();
        let mut is_whole = true;
        for (name, rows) in &self.state {
            let handle = match &name[..] {
                "" => Some(store.own_keyspace()),
                name => store.find_namespace(name).unwrap(),
            };
            let seen = handle.map(|handle| rows_of(&handle).0);
            // Skipping a damaged frame may bring back the rows that it had replaced.
            is_whole &= seen.as_ref() == Some(rows);
            if seen.is_none() {
                nameless.push(rows);
            }
        }
        assert!(is_whole || !report.is_complete(), "{context}: nothing is said to be missing");
        for name in store.namespaces().iter().filter(|name| name.starts_with("recovered-")) {
            let reported = |place: &pentad_engine::Damage| place.what.contains(&format!("{name:?}"));
            assert!(report.left_out.iter().any(reported), "{context}: {name} is not reported: {report:?}");
            let seen = rows_of(&store.namespace(name).unwrap()).0;
            let is_of = |rows: &Rows| rows.keys().any(|key| seen.get(key) == rows.get(key));
            let before = nameless.len();
            nameless.retain(|rows| !is_of(rows));
            assert!(
                nameless.len() < before || self.dropped.iter().any(is_of),
                "{context}: {name} is nobody's: {seen:?}"
            );
        }
        // In the log a registration has its own frame. In a compacted segment it shares a frame with rows,
        // which may be lost with it.
        let is_frame =
            context.ends_with("compacted") && report.skipped.iter().any(|place| !place.made_up_for);
        let is_lost = nameless.iter().any(|rows| !rows.is_empty());
        assert!(is_frame || !is_lost, "{context}: {nameless:?} went with a name");
    }
}

/// Flips random bits in one store.
pub(crate) fn namespace_corruption(seed: u64) {
    let named = Named::new(seed);
    let places = named.places();
    let mut rng = Rng::new(seed ^ 0x707);
    for _ in 0..12.min(places.len()) {
        let (path, at) = &places[rng.index(places.len())];
        named.flipped(path, *at, rng.below(8));
    }
}
