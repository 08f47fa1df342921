//! INFO: the sections and fields that monitors read.
//!
//! Invariant: a token that is limited to a namespace or a prefix gets no figure that depends on other keys.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::files::SizeReport;
use pentad_keyspace::{Consistency, ErrorKind, KeyRange, Result, Scan};

use super::Session;
use crate::arguments::is;
use crate::databases::database_of;
use crate::refusal::Outcome;
use crate::reply::Reply;

/// The Redis version that the server reports. The supported commands follow this version.
pub(crate) const REDIS_VERSION: &str = "7.2.0";
const SECTIONS: [&str; 8] =
    ["Server", "Clients", "Memory", "Persistence", "Stats", "Replication", "Cluster", "Keyspace"];
/// The number of keys whose deadlines stand for a database.
const SAMPLE_KEYS: usize = 1_000;

/// The nearest name of Redis for the policy. Here only a write counts as a use of a key.
pub(super) fn maxmemory_policy(size: SizeReport) -> &'static str {
    if size.evicts { "allkeys-lru" } else { "noeviction" }
}

impl Session {
    pub(super) async fn info(&self, names: &[Bytes]) -> Outcome {
        let mut sections = Vec::new();
        for section in SECTIONS {
            let is_named =
                |name: &Bytes| [section, "all", "default", "everything"].iter().any(|word| is(name, word));
            if names.is_empty() || names.iter().any(is_named) {
                let lines =
                    if section == "Keyspace" { self.databases().await? } else { self.fields(section) };
                sections
                    .push(lines.iter().fold(format!("# {section}\r\n"), |text, line| text + line + "\r\n"));
            }
        }
        Ok(Reply::Verbatim(sections.join("\r\n")))
    }

    fn fields(&self, section: &str) -> Vec<String> {
        let (counters, uptime) = (&self.shared.counters, self.shared.started.elapsed().as_secs());
        let counter = |name, counter: &AtomicU64| format!("{name}:{}", counter.load(Ordering::Relaxed));
        let fixed = |lines: &[&str]| Vec::from_iter(lines.iter().map(|line| (*line).to_owned()));
        match section {
            "Server" => vec![
                format!("redis_version:{REDIS_VERSION}"),
                format!("pentad_version:{}", env!("CARGO_PKG_VERSION")),
                "redis_mode:standalone".to_owned(),
                format!("os:{}", std::env::consts::OS),
                format!("arch_bits:{}", usize::BITS),
                format!("process_id:{}", std::process::id()),
                format!("uptime_in_seconds:{uptime}"),
                format!("uptime_in_days:{}", uptime / 86_400),
            ],
            "Persistence" => fixed(&[
                "loading:0",
                "rdb_bgsave_in_progress:0",
                "aof_enabled:1",
                "aof_rewrite_in_progress:0",
            ]),
            "Replication" => fixed(&["role:master", "connected_slaves:0"]),
            "Cluster" => fixed(&["cluster_enabled:0"]),
            "Memory" => self.memory(),
            _ if !self.caller().covers_all_keys() => Vec::new(),
            "Clients" => vec![
                counter("connected_clients", &counters.open_connections),
                format!("maxclients:{}", self.gateway.connections_max()),
                "blocked_clients:0".to_owned(),
            ],
            _ => vec![
                counter("total_connections_received", &counters.connections),
                counter("total_commands_processed", &counters.commands),
                format!("evicted_keys:{}", self.caller().size().map_or(0, |size| size.evicted_entries)),
                counter("keyspace_hits", &counters.hits),
                counter("keyspace_misses", &counters.misses),
                format!("pubsub_channels:{}", self.shared.channels.list(false, b"*").len()),
                format!("pubsub_patterns:{}", self.shared.channels.list(true, b"*").len()),
            ],
        }
    }

    fn memory(&self) -> Vec<String> {
        let size = self.caller().size();
        let mut lines = Vec::new();
        if self.caller().covers_all_keys() {
            let resident = self.gateway.resident_bytes();
            // Monitors compare the used memory with the bound.
            if let Some(used) = size.map(|size| size.bytes).or(resident) {
                lines.push(format!("used_memory:{used}"));
                lines.push(format!("used_memory_human:{:.2}M", used as f64 / f64::from(1 << 20)));
            }
            lines.extend(resident.map(|bytes| format!("used_memory_rss:{bytes}")));
            lines.push(format!("maxmemory:{}", size.map_or(0, |size| size.bytes_max)));
        }
        lines.push(format!("maxmemory_policy:{}", maxmemory_policy(size.unwrap_or_default())));
        lines
    }

    /// A line for the selected database, and for each one with a number, unless it is empty.
    async fn databases(&self) -> Result<Vec<String>> {
        let caller = self.caller();
        let (main, now_ns) = (caller.view(Consistency::Linearizable).await?, caller.time()?);
        let mut names = BTreeSet::from_iter(caller.keyspace().namespaces(Consistency::Eventual).await?.names);
        names.retain(|name| *name == *self.namespace || name.parse::<u32>().is_ok_and(|number| number > 0));
        if self.namespace.is_empty() || caller.readable_prefix("")?.is_some() {
            names.insert(String::new());
        }
        let mut lines = Vec::new();
        for name in names {
            let keys = match caller.keyspace_of(&name).status(Consistency::Eventual).await {
                // The token is limited to another namespace.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => 0,
                status => status?.entries,
            };
            if keys == 0 {
                continue;
            }
            let mut sample = Vec::new();
            if let Some(prefix) = caller.readable_prefix(&name)?
                && let Some(view) = main.namespace(&name).await?
            {
                let scan =
                    Scan { deadlines: true, limit: SAMPLE_KEYS, ..Scan::keys(KeyRange::prefix(prefix)) };
                sample = view.scan(scan).map_ok(|row| row.deadline).try_collect().await?;
            }
            let left_ms = Vec::from_iter(
                sample.iter().flatten().map(|end: &u64| end.saturating_sub(now_ns) / 1_000_000),
            );
            let expires = keys * left_ms.len() as u64 / sample.len().max(1) as u64;
            let average = left_ms.iter().sum::<u64>() / left_ms.len().max(1) as u64;
            lines.push(format!("db{}:keys={keys},expires={expires},avg_ttl={average}", database_of(&name)));
        }
        Ok(lines)
    }
}
