//! The command INFO: the sections and fields that Redis monitors read.
//!
//! The reply is text. Each section has a line `# Title`, and then a line `name:value` for each field.
//! Features of Redis that Pentad lacks get fixed values, so that monitors see a healthy standalone server.
//! Only the section `Keyspace` reads keys: it counts them in each database, and samples their deadlines.
//!
//! Invariant: a token that is limited to a namespace or a prefix gets no figure that depends on other keys.
//! For such a token `covers_all_keys` is false, and the sections `Clients` and `Stats` are empty.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::files::SizeReport;
use pentad_keyspace::{Consistency, ErrorKind, KeyRange, Result, Scan, View};

use super::Session;
use crate::arguments::is;
use crate::databases::database_of;
use crate::pubsub::SubscriptionKind;
use crate::refusal::Outcome;
use crate::reply::Reply;
use crate::server::Shared;

/// The Redis version that the server reports. The supported commands follow this version.
pub(crate) const REDIS_VERSION: &str = "7.2.0";
/// How many keys of a database are read to estimate its figures `expires` and `avg_ttl`.
const SAMPLE_KEYS: usize = 1_000;
const MILLISECOND_NS: u64 = 1_000_000;
const DAY_SECONDS: u64 = 86_400;
const MEBIBYTE: f64 = 1_048_576.0;

/// A section of the reply to INFO.
#[derive(Clone, Copy)]
enum Section {
    Server,
    Clients,
    Memory,
    Persistence,
    Stats,
    Replication,
    Cluster,
    Keyspace,
}

impl Section {
    /// All sections with their titles, in the order of the reply.
    const ALL: [(Self, &str); 8] = [
        (Self::Server, "Server"),
        (Self::Clients, "Clients"),
        (Self::Memory, "Memory"),
        (Self::Persistence, "Persistence"),
        (Self::Stats, "Stats"),
        (Self::Replication, "Replication"),
        (Self::Cluster, "Cluster"),
        (Self::Keyspace, "Keyspace"),
    ];
}

/// The estimated expiry figures of a database.
struct ExpiryEstimate {
    /// The number of keys that have a deadline.
    expiring_keys: u64,
    /// The average time to live of the keys that have a deadline.
    average_ttl_ms: u64,
}

impl ExpiryEstimate {
    /// Extrapolates from the deadlines of some keys to all `keys` of the database.
    ///
    /// For example, if 250 of 1,000 sampled keys have a deadline, a database of 8,000 keys has 2,000 expiring
    /// keys.
    fn from_sample(deadlines: &[Option<u64>], keys: u64, now_ns: u64) -> Self {
        let ttls_ms = Vec::from_iter(
            deadlines.iter().flatten().map(|deadline| deadline.saturating_sub(now_ns) / MILLISECOND_NS),
        );
        Self {
            expiring_keys: keys * ttls_ms.len() as u64 / deadlines.len().max(1) as u64,
            average_ttl_ms: ttls_ms.iter().sum::<u64>() / ttls_ms.len().max(1) as u64,
        }
    }
}

/// The Redis name that comes closest to the store's eviction policy. In Pentad, only a write counts as a use
/// of a key.
pub(super) fn maxmemory_policy(size: SizeReport) -> &'static str {
    if size.evicts { "allkeys-lru" } else { "noeviction" }
}

impl Session {
    /// Answers INFO with the sections that `names` select. Without names, the reply has all sections.
    pub(super) async fn info(&self, names: &[Bytes]) -> Outcome {
        let mut sections = Vec::new();
        for (section, title) in Section::ALL {
            if !is_selected(title, names) {
                continue;
            }
            let mut text = format!("# {title}\r\n");
            for line in self.section_lines(section).await? {
                text += &line;
                text += "\r\n";
            }
            sections.push(text);
        }
        Ok(Reply::Verbatim(sections.join("\r\n")))
    }

    async fn section_lines(&self, section: Section) -> Result<Vec<String>> {
        let fixed = |lines: &[&str]| Vec::from_iter(lines.iter().map(|line| (*line).to_owned()));
        Ok(match section {
            Section::Server => self.server_lines(),
            Section::Clients | Section::Stats if !self.caller().covers_all_keys() => Vec::new(),
            Section::Clients => self.clients_lines(),
            Section::Stats => self.stats_lines(),
            Section::Memory => self.memory_lines(),
            Section::Persistence => fixed(&[
                "loading:0",
                "rdb_bgsave_in_progress:0",
                "aof_enabled:1",
                "aof_rewrite_in_progress:0",
            ]),
            Section::Replication => fixed(&["role:master", "connected_slaves:0"]),
            Section::Cluster => fixed(&["cluster_enabled:0"]),
            Section::Keyspace => self.keyspace_lines().await?,
        })
    }

    fn server_lines(&self) -> Vec<String> {
        let uptime = self.shared.started.elapsed().as_secs();
        vec![
            format!("redis_version:{REDIS_VERSION}"),
            format!("pentad_version:{}", env!("CARGO_PKG_VERSION")),
            "redis_mode:standalone".to_owned(),
            format!("os:{}", std::env::consts::OS),
            format!("arch_bits:{}", usize::BITS),
            format!("process_id:{}", std::process::id()),
            format!("uptime_in_seconds:{uptime}"),
            format!("uptime_in_days:{}", uptime / DAY_SECONDS),
        ]
    }

    fn clients_lines(&self) -> Vec<String> {
        vec![
            counter_line("connected_clients", &self.shared.counters.open_connections),
            format!("maxclients:{}", self.gateway.connections_max()),
            "blocked_clients:0".to_owned(),
        ]
    }

    fn stats_lines(&self) -> Vec<String> {
        let Shared { counters, channels, .. } = &*self.shared;
        vec![
            counter_line("total_connections_received", &counters.connections),
            counter_line("total_commands_processed", &counters.commands),
            format!("evicted_keys:{}", self.caller().size().map_or(0, |size| size.evicted_entries)),
            counter_line("keyspace_hits", &counters.hits),
            counter_line("keyspace_misses", &counters.misses),
            format!("pubsub_channels:{}", channels.list(SubscriptionKind::Channel, b"*").len()),
            format!("pubsub_patterns:{}", channels.list(SubscriptionKind::Pattern, b"*").len()),
        ]
    }

    fn memory_lines(&self) -> Vec<String> {
        let size = self.caller().size();
        let mut lines = Vec::new();
        if self.caller().covers_all_keys() {
            let resident = self.gateway.resident_bytes();
            // Only a store with a size bound has a `size`. Monitors compare `used_memory` with `maxmemory`,
            // which is that bound, so such a store reports its size in place of the resident memory.
            if let Some(used) = size.map(|size| size.bytes).or(resident) {
                lines.push(format!("used_memory:{used}"));
                lines.push(format!("used_memory_human:{:.2}M", used as f64 / MEBIBYTE));
            }
            if let Some(resident) = resident {
                lines.push(format!("used_memory_rss:{resident}"));
            }
            lines.push(format!("maxmemory:{}", size.map_or(0, |size| size.bytes_max)));
        }
        lines.push(format!("maxmemory_policy:{}", maxmemory_policy(size.unwrap_or_default())));
        lines
    }

    /// One line for each listed database that has keys, such as `db0:keys=8,expires=2,avg_ttl=5000`.
    async fn keyspace_lines(&self) -> Result<Vec<String>> {
        let main_view = self.caller().view(Consistency::Linearizable).await?;
        let now_ns = self.caller().time()?;
        let mut lines = Vec::new();
        for namespace in self.listed_namespaces().await? {
            let keys = self.count_keys(&namespace).await?;
            if keys == 0 {
                continue;
            }
            let deadlines = self.sample_deadlines(&*main_view, &namespace).await?;
            let ExpiryEstimate { expiring_keys, average_ttl_ms } =
                ExpiryEstimate::from_sample(&deadlines, keys, now_ns);
            let database = database_of(&namespace);
            lines.push(format!("db{database}:keys={keys},expires={expiring_keys},avg_ttl={average_ttl_ms}"));
        }
        Ok(lines)
    }

    /// The namespaces that INFO lists: the selected namespace, those whose name is a positive number, and the
    /// main keyspace if the token may read it.
    async fn listed_namespaces(&self) -> Result<BTreeSet<String>> {
        let caller = self.caller();
        let mut names = BTreeSet::from_iter(caller.keyspace().namespaces(Consistency::Eventual).await?.names);
        let is_numbered = |name: &str| name.parse::<u32>().is_ok_and(|number| number > 0);
        names.retain(|name| *name == *self.namespace || is_numbered(name));
        // The main keyspace has the empty name.
        if self.namespace.is_empty() || caller.readable_prefix("")?.is_some() {
            names.insert(String::new());
        }
        Ok(names)
    }

    /// The number of keys in `namespace`, or 0 if the token may not learn it. INFO then omits the database.
    async fn count_keys(&self, namespace: &str) -> Result<u64> {
        match self.caller().keyspace_of(namespace).status(Consistency::Eventual).await {
            Ok(status) => Ok(status.entries),
            // The token is limited to another namespace.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// The deadline, if any, of each of the first [`SAMPLE_KEYS`] keys that the token may read in
    /// `namespace`.
    /// Deadlines are in nanoseconds since 1970. `main_view` only leads to the view of `namespace`.
    async fn sample_deadlines(&self, main_view: &dyn View, namespace: &str) -> Result<Vec<Option<u64>>> {
        let Some(prefix) = self.caller().readable_prefix(namespace)? else { return Ok(Vec::new()) };
        let Some(view) = main_view.namespace(namespace).await? else { return Ok(Vec::new()) };
        let scan = Scan { deadlines: true, limit: SAMPLE_KEYS, ..Scan::keys(KeyRange::prefix(prefix)) };
        view.scan(scan).map_ok(|row| row.deadline).try_collect().await
    }
}

/// Whether the arguments of INFO select the section with this title.
fn is_selected(title: &str, names: &[Bytes]) -> bool {
    let selects = |name: &Bytes| [title, "all", "default", "everything"].iter().any(|word| is(name, word));
    names.is_empty() || names.iter().any(selects)
}

fn counter_line(name: &str, counter: &AtomicU64) -> String {
    format!("{name}:{}", counter.load(Ordering::Relaxed))
}
