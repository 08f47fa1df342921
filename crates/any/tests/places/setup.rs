//! The options of a store under test, drawn from a seed.
//!
//! Invariant: each option of each builder is in a table here, or has a reason in [`NOT_DRAWN`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pentad_any::{Client, Durability, LocalOptions, Options, Retention, Security, SizeBound, key_hash};
use pentad_cluster_backend::NodeBuilder;
use pentad_engine::{Alignment, Compression, VerifyReads};
use pentad_server::ServerBuilder;
use pentad_testkit::{PATIENCE, Random};

use crate::site::Place;

/// The data of a test stays below this size, unless it wants to reach the bound.
pub(crate) const BOUND_BYTES: u64 = 4 << 20;

/// This option encrypts a bucket, and the backups of any place.
pub(crate) const ENCRYPTION: &str = "encryption_key";
/// Each byte of that key.
pub(crate) const KEY_BYTE: u8 = 7;

/// The names of options, each with a function that sets it. One name gets the same value in all tables.
type Table<T> = &'static [(&'static str, fn(T, &mut Random) -> T)];

/// The store records these.
const RECORDED: Table<Options> = &[
    ("compression", |it, _| it.compression(true)),
    ("retention", |it, random| it.retention(retention(random))),
    ("size_bound", |it, random| it.size_bound(size_bound(random))),
];

const HANDLE: Table<Options> =
    &[("durability", |it, _| it.durability(Durability::Deferred)), ("shared", |it, _| it.shared(true))];

const ENGINE: Table<pentad_engine::Options> = &[
    ("alignment", |it, _| it.alignment(Alignment::CacheLine)),
    ("auto_compact", |it, _| it.auto_compact(false)),
    ("auto_sort", |it, _| it.auto_sort(false)),
    ("checkpoint_bytes", |it, random| it.checkpoint_bytes(random.pick(&[0, 100_000, u64::MAX]))),
    ("count_overhead", |it, _| it.count_overhead(true)),
    ("default_retention", |it, _| it.default_retention(Retention::Bytes(32 << 20))),
    ("history_bytes", |it, random| it.history_bytes(random.pick(&[0, 100_000, u64::MAX]))),
    ("index_memory_bytes", |it, _| it.index_memory_bytes(0)),
    ("join_shared", |it, _| it.join_shared(true)),
    ("key_bytes_max", |it, _| it.key_bytes_max(100)),
    ("lock_timeout", |it, _| it.lock_timeout(PATIENCE)),
    ("queue_bytes_max", |it, _| it.queue_bytes_max(1000)),
    ("range_tombstone_keys", |it, random| it.range_tombstone_keys(random.pick(&[1, 50]))),
    ("scrub", |it, _| it.scrub(1 << 20)),
    ("segment_bytes", |it, random| it.segment_bytes(random.pick(&[256 << 10, 1 << 20]))),
    ("snapshots_max", |it, _| it.snapshots_max(1000)),
    ("value_bytes_max", |it, _| it.value_bytes_max(2 << 20)),
    ("verify_reads", |it, random| it.verify_reads(random.pick(&[VerifyReads::Always, VerifyReads::Never]))),
    ("whole_history", |it, _| it.whole_history(true)),
    ("stream_files_above", |it, _| it.stream_files_above(0)),
];

const SERVER: Table<ServerBuilder> = &[
    ("call_bytes_max", |it, _| it.call_bytes_max(256 << 20)),
    ("calls_per_token_max", |it, _| it.calls_per_token_max(10_000)),
    ("connections_max", |it, _| it.connections_max(100)),
    ("http", |it, _| it.http("127.0.0.1:0")),
    // `Setup::certs` has its value.
    ("security", |it, _| it),
    ("streams_max", |it, _| it.streams_max(100)),
    ("watches_max", |it, _| it.watches_max(100)),
];

const NODE: Table<NodeBuilder> = &[
    ("compare_replicas", |it, _| it.compare_replicas(Duration::from_secs(2))),
    ("compression", |it, _| it.compression(Compression::Lz4)),
    ("index_memory_bytes", |it, _| it.index_memory_bytes(0)),
    ("log_bytes_kept", |it, _| it.log_bytes_kept(0)),
    ("log_entries_kept", |it, _| it.log_entries_kept(0)),
    ("one_copy", |it, _| it.one_copy(false)),
    ("retention", |it, random| it.retention(retention(random))),
    ("segment_bytes", |it, random| it.segment_bytes(random.pick(&[256 << 10, 1 << 20]))),
    ("size_bound", |it, random| it.size_bound(size_bound(random))),
    ("snapshot_bytes", |it, _| it.snapshot_bytes(1 << 20)),
    ("whole_history", |it, _| it.whole_history(true)),
];

#[cfg(feature = "object")]
const BUCKET: Table<pentad_any::ObjectOptions> = &[
    ("cache_bytes", |it, _| it.cache_bytes(100_000)),
    ("disk_cache", |it, _| it.disk_cache(std::env::temp_dir().join("cache"), 64 << 20)),
    ("durability", |it, _| it.durability(pentad_any::bucket::Durability::Memory)),
    ("key_bytes_max", |it, _| it.key_bytes_max(100)),
    ("lock_timeout", |it, _| it.lock_timeout(PATIENCE)),
    ("patience", |it, _| it.patience(PATIENCE)),
    ("reclaim_after_first_load", |it, _| it.reclaim_after_first_load(true)),
    ("refresh", |it, _| it.refresh(Duration::from_millis(100))),
    ("retention", |it, _| it.retention(pentad_any::bucket::Retention::Commits(20))),
    ("take_over", |it, _| it.take_over(true)),
    ("value_bytes_max", |it, _| it.value_bytes_max(2 << 20)),
];

/// Names of options, and the reason why no seed draws them.
const NOT_DRAWN: &[(&str, &str)] = &[
    ("bucket cluster directory engine map_engine server", "holds other options"),
    ("advertise credentials endpoint listen machine_credentials region", "says how to reach the place"),
    ("becomes_voter join moved new_cluster wait", "says how a node enters its cluster"),
    (
        "admit_shared create follow interrupted_by literal_size_bound read_only without_size_checks",
        "is for readers, tools or nodes",
    ),
    ("clock environment threads timing", "suits the machine of the test"),
    ("kv_keys_max kv_value_bytes_max", "limits only `KvBackend`"),
    ("on_warning", "only receives a message"),
    ("without_tokens", "takes back a part of `security`"),
];

fn retention(random: &mut Random) -> Retention {
    let hour = Retention::Age(Duration::from_secs(3600));
    random.pick(&[
        Retention::All,
        Retention::Commits(0),
        Retention::Commits(20),
        Retention::Bytes(100_000),
        hour,
    ])
}

fn size_bound(random: &mut Random) -> SizeBound {
    random.pick(&[SizeBound::refusing(BOUND_BYTES), SizeBound::evicting(BOUND_BYTES)])
}

fn names<T>(table: Table<T>) -> Vec<&'static str> {
    table.iter().map(|(name, _)| *name).collect()
}

/// The default has no options.
#[derive(Clone, Debug, Default)]
pub(crate) struct Setup {
    pub(crate) seed: u64,
    pub(crate) names: BTreeSet<&'static str>,
    /// Whether an open of a directory leaves out the options that the store has recorded.
    pub(crate) omits_recorded: bool,
    /// The certificates of the nodes, which also make a client an administrator.
    pub(crate) certs: Option<PathBuf>,
}

impl Setup {
    pub(crate) fn draw(seed: u64, place: Place) -> Self {
        let mut all = match place {
            Place::Directory => [names(RECORDED), names(HANDLE), names(ENGINE)].concat(),
            Place::ServedDirectory => [names(RECORDED), names(HANDLE), names(ENGINE), names(SERVER)].concat(),
            #[cfg(feature = "object")]
            Place::Bucket => names(BUCKET),
            _ => [names(NODE), names(SERVER)].concat(),
        };
        let mut random = Random::of(&[seed, 1]);
        let chance = random.pick(&[15, 40, 60]);
        all.retain(|name| {
            random.percent(if matches!(*name, "compression" | "security") { 60 } else { chance })
        });
        if cfg!(feature = "object") && seed % 3 == 1 {
            all.push(ENCRYPTION);
        }
        Self { seed, names: all.into_iter().collect(), ..Self::default() }
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// The source of the value of an option, if the seed has drawn it.
    fn random_for(&self, name: &str) -> Option<Random> {
        self.has(name).then(|| Random::of(&[self.seed, key_hash(name.as_bytes())]))
    }

    pub(crate) fn retention(&self) -> Option<Retention> {
        self.random_for("retention").as_mut().map(retention)
    }

    pub(crate) fn size_bound(&self) -> Option<SizeBound> {
        self.random_for("size_bound").as_mut().map(size_bound)
    }

    fn apply<T>(&self, table: Table<T>, mut builder: T) -> T {
        for (name, set) in table {
            if let Some(mut random) = self.random_for(name) {
                builder = set(builder, &mut random);
            }
        }
        builder
    }

    fn security(&self) -> Security {
        self.certs.iter().fold(Security::new(), Security::certs)
    }

    /// Options that have only the key, if the seed has drawn one.
    pub(crate) fn encryption(&self) -> Options {
        #[cfg(feature = "object")]
        if self.has(ENCRYPTION) {
            return Options::new().encryption_key(pentad_any::EncryptionKey::from_bytes(&[KEY_BYTE; 32]));
        }
        Options::new()
    }

    /// The options for the address of a place.
    pub(crate) fn options(&self, place: Place) -> Options {
        match place {
            Place::Directory => {
                let mut local = LocalOptions::new().map_engine(|engine| self.apply(ENGINE, engine));
                if self.omits_recorded {
                    // As after an upgrade, compaction then packs the files of short streams.
                    local = local.map_engine(|engine| engine.stream_files_above(u64::MAX));
                }
                let options = self.apply(HANDLE, Options::new().directory(local));
                if self.omits_recorded { options } else { self.apply(RECORDED, options) }
            }
            #[cfg(feature = "object")]
            Place::Bucket => self.encryption().bucket(self.apply(BUCKET, pentad_any::ObjectOptions::new())),
            _ => Options::new().cluster(Client::builder().deadline(PATIENCE).security(self.security())),
        }
    }

    pub(crate) fn server(&self, address: &str) -> ServerBuilder {
        self.apply(
            SERVER,
            pentad_server::Server::builder().listen(address).threads(1).security(self.security()),
        )
    }

    pub(crate) fn node(&self, builder: NodeBuilder, address: &str) -> NodeBuilder {
        self.apply(NODE, builder.server(self.server(address)))
    }
}

#[test]
fn f41_the_combinations_draw_every_option() {
    let of_directory = [names(RECORDED), names(HANDLE), names(ENGINE)].concat();
    let builders = [
        ("any/src/open.rs", of_directory.clone()),
        ("engine/src/options.rs", of_directory.clone()),
        ("engine/src/options/size_bound.rs", of_directory.clone()),
        ("local-backend/src/options.rs", of_directory),
        ("server/src/builder.rs", names(SERVER)),
        ("cluster-backend/src/node/builder.rs", [names(NODE), names(SERVER)].concat()),
        #[cfg(feature = "object")]
        ("object-backend/src/options.rs", names(BUCKET)),
    ];
    for (file, mut known) in builders {
        known.push(ENCRYPTION);
        known.extend(NOT_DRAWN.iter().flat_map(|(names, _)| names.split(' ')));
        let source =
            std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)).unwrap();
        let signatures = source.split("pub fn ").skip(1).map(|rest| rest.split_once(" {").unwrap().0);
        let setters = Vec::from_iter(signatures.filter(|it| it.contains("self") && it.ends_with("-> Self")));
        assert!(!setters.is_empty(), "{file} has no options any more");
        for setter in setters {
            let name = setter.split(['(', '<']).next().unwrap();
            assert!(
                known.contains(&name),
                "no seed draws `{name}` of {file}; add it to a table in {}",
                file!()
            );
        }
    }
}
