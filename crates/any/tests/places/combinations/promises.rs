//! The checks: the rows equal those of the model, and the promises around them hold.

use std::path::Path;

use pentad_any::{KeyRange, Options, Store};
use pentad_testkit::copy_tree;

use super::data::{KEYSPACES, rows};
use super::run::Run;
use crate::program;

pub(super) const NAMESPACES: [&str; 4] =
    [KEYSPACES[0], KEYSPACES[1], program::NAMESPACES[0], program::NAMESPACES[1]];

pub(super) fn engine_of(store: &Store) -> pentad_engine::Store {
    store.to_async().as_engine().unwrap().clone()
}

pub(super) fn open_reader(address: &str) -> Store {
    Store::open_with(address, &Options::new().read_only(true)).unwrap()
}

impl Run {
    /// The checks after each event.
    pub(super) fn check(&self) {
        self.check_contents(&self.store());
        self.check_plain_ranges();
        let Some(engine) = self.site.engine() else { return };
        // The model has no tokens.
        let has_tokens = engine.find_namespace("pentad-tokens").unwrap().is_some_and(|it| !it.is_empty());
        if self.plan.setup.has("size_bound") && !has_tokens {
            let wanted = engine_of(&self.model()).size_bytes().unwrap();
            assert_eq!(engine.size_bytes().unwrap(), wanted, "the same data has another size");
        }
        self.check_settings(&engine);
    }

    /// An embedded follower reads its own write from its replica.
    pub(super) fn check_own_writes(&mut self) {
        let Some(follower) = self.site.follower() else { return };
        let value = self.random.bits().to_string();
        self.put("own write", &value);
        let found = pentad_any::StoreEngine::get(follower, b"own write").unwrap();
        assert_eq!(found, Some(value.into_bytes()), "the follower misses its own write");
    }

    /// Values, deadlines, counts and the types of tables.
    pub(super) fn check_contents(&self, store: &Store) {
        for name in NAMESPACES {
            self.check_rows(store, name, &KeyRange::ALL);
            let count = |store: &Store| match name {
                "" => store.len().unwrap(),
                _ => store
                    .open_existing_namespace(name)
                    .unwrap()
                    .map_or(0, |namespace| namespace.len().unwrap()),
            };
            assert_eq!(count(store), count(&self.model()), "the count of {name:?} differs");
        }
        assert_eq!(store.tables().unwrap(), self.model().tables().unwrap(), "the types of tables differ");
    }

    pub(super) fn check_rows(&self, store: &Store, name: &str, range: &KeyRange) {
        let found = rows(store, name, range.clone());
        let wanted = rows(&self.model(), name, range.clone());
        let wrong = found.keys().chain(wanted.keys()).find(|key| found.get(*key) != wanted.get(*key));
        assert_eq!(wrong, None, "a row differs in {name:?}, which has {} of {}", found.len(), wanted.len());
    }

    pub(super) fn check_settings(&self, engine: &pentad_engine::Store) {
        self.check_alignment(engine);
        assert_eq!(engine.size_bound(), self.plan.setup.size_bound(), "the size bound is lost");
        if let Some(retention) = self.plan.setup.retention() {
            assert_eq!(engine.retention(), retention, "the retention is lost");
        }
    }

    pub(super) fn check_alignment(&self, engine: &pentad_engine::Store) {
        if self.plan.has_directory() && self.plan.setup.has("alignment") {
            assert_eq!(engine.alignment().bytes(), 64, "the alignment is lost");
            for (key, value) in engine.iter().map(Result::unwrap) {
                assert!(
                    value.is_empty() || value.as_ptr().addr().is_multiple_of(64),
                    "{key:?} is misaligned"
                );
            }
        }
    }

    /// An open of this closed store without any options finds the data and all recorded settings.
    pub(super) fn check_successor(&mut self, path: &str) {
        let twin = self.new_path();
        copy_tree(Path::new(path), Path::new(&twin));
        let store = Store::open(&twin).unwrap();
        self.check_contents(&store);
        self.check_settings(&engine_of(&store));
        self.check_compression(&store, &engine_of(&store));
        store.verify().unwrap();
    }

    /// Writes a key.
    pub(super) fn check_compression(&self, store: &Store, engine: &pentad_engine::Store) {
        let namespace = store.open_namespace("probe").unwrap();
        namespace.put("zeros", [0; 10_000]).unwrap();
        let snapshot = engine.namespace("probe").unwrap().snapshot().unwrap();
        let is_compressed = snapshot.estimate::<&str>(..).unwrap().bytes < 5000;
        assert_eq!(is_compressed, self.plan.setup.has("compression"), "compression is not as recorded");
    }

    /// The segments of a store without garbage are in proportion to its rows.
    pub(super) fn check_compacted(&self, engine: &pentad_engine::Store) {
        let shrinks = self.plan.setup.has("compression") && self.plan.shape.is_compressible;
        let header_bytes = if self.plan.setup.has("alignment") { 130 } else { 70 };
        let mut bytes_max = 150_000;
        for (key, (value, _)) in NAMESPACES.iter().flat_map(|name| rows(&self.model(), name, KeyRange::ALL)) {
            let is_row = key.starts_with(super::data::PREFIX.as_bytes());
            bytes_max += header_bytes + if shrinks && is_row { value.len() / 2 } else { value.len() };
        }
        let stats = engine.stats();
        let bytes = stats.live_bytes + stats.dead_bytes + stats.stream_bytes;
        assert!(
            bytes <= bytes_max as u64,
            "the segments are too large: {bytes} bytes, and {bytes_max} would do"
        );
    }
}
