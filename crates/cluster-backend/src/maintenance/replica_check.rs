//! Finds replicas that differ: the leader compares all replicas in the background, one part after the other.
//!
//! All replicas hold the same entries at the same commit, so each node can compute a checksum of a part at
//! the commit that the leader names.
//!
//! Invariants: nothing waits for the comparison, and it reads only a few MiB at a time. A difference is
//! reported only after three comparisons in a row have found one, each at another commit. The report names
//! the replicas that differ from the majority, or all replicas if there is no majority.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use pentad_engine::{Sequence, Store};
use pentad_protocol::wire;

use crate::error::{Error, ErrorKind, Result};
use crate::health::Health;
use crate::raft::Group;
use crate::raft::keyspace;
use crate::{env, peers};

/// The bytes of keys and values in one part.
const PART_BYTES: usize = 4 << 20;
/// The pause between two rounds through all keys, as a multiple of the pause between parts.
const ROUND_PARTS: u32 = 60;
/// How many times in a row a part must differ.
const DIFFERENCES_IN_A_ROW: usize = 3;
/// How long a replica may take to apply the commit, and to respond.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The checksum of a part of a keyspace on one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Digest {
    checksum: u32,
    rows: u64,
}

/// Computes the checksum of `namespace` from `start` to `end` at a commit, for at most `bytes_max` bytes.
/// Also returns the first key that it left out.
fn digest_part(
    store: &Store,
    sequence: u64,
    namespace: &str,
    start: &Bytes,
    end: Option<&Bytes>,
    bytes_max: usize,
) -> Result<(Digest, Option<Bytes>)> {
    // Before the history, the time of a view depends on the replica, and so do its expired keys.
    let check_history = || match store.oldest_readable() {
        Some(oldest) if oldest <= Sequence(sequence) => Ok(()),
        _ => Err(Error::new(ErrorKind::Unavailable, "the history of this replica begins after that commit")),
    };
    // The first check spares a replay of the log. The history may move before the second.
    check_history()?;
    let view = keyspace(store, namespace)?.at(Sequence(sequence))?;
    check_history()?;
    let until = end.map_or(Bound::Unbounded, |end| Bound::Excluded(end.clone()));
    let mut hasher = crc32fast::Hasher::new();
    let mut rows = 0;
    let mut bytes = 0;
    for row in view.range((Bound::Included(start.clone()), until)) {
        let (key, value) = row?;
        if bytes >= bytes_max {
            return Ok((Digest { checksum: hasher.finalize(), rows }, Some(key)));
        }
        let deadline = view.entry_info(&key)?.and_then(|info| info.deadline).map_or(0, |deadline| deadline.0);
        for number in [key.len() as u64, value.len() as u64, deadline] {
            hasher.update(&number.to_be_bytes());
        }
        hasher.update(&key);
        hasher.update(&value);
        bytes += key.len() + value.len();
        rows += 1;
    }
    Ok((Digest { checksum: hasher.finalize(), rows }, None))
}

/// The position of the comparison.
#[derive(Debug, Default)]
struct Position {
    namespace: String,
    start: Bytes,
}

/// Compares one part every `pause`, as long as the node runs.
pub(crate) async fn run(health: Arc<Health>, pause: Duration) {
    let mut position = Position::default();
    let mut differed = 0;
    loop {
        env::sleep(pause).await;
        let Ok(group) = health.node.group() else { continue };
        if !group.is_leader() || group.is_alone() {
            position = Position::default();
            differed = 0;
            continue;
        }
        match health.compare(&group, &position).await {
            Ok(Comparison { differing, .. })
                if !differing.is_empty() && differed + 1 < DIFFERENCES_IN_A_ROW =>
            {
                differed += 1
            }
            Ok(Comparison { differing, next }) => {
                for node in differing {
                    let what = match position.namespace.is_empty() {
                        true => format!("from the key {} on", pentad_engine::escape_key(&position.start)),
                        false => format!("in the namespace {}", position.namespace),
                    };
                    health.differences.note(node, &what);
                }
                differed = 0;
                let is_last = next.is_none();
                position = next.unwrap_or_default();
                if is_last {
                    env::sleep(pause * ROUND_PARTS).await;
                }
            }
            // A namespace was dropped, or the leadership changed.
            Err(error) => {
                tracing::debug!(%error, "a part of the replicas was not compared");
                position = Position::default();
                differed = 0;
            }
        }
    }
}

/// The result of one comparison.
struct Comparison {
    /// The nodes that differ from the majority of the responses; all nodes if there is no majority.
    differing: Vec<u32>,
    /// `None` after the last part.
    next: Option<Position>,
}

impl Health {
    async fn compare(&self, group: &Group, position: &Position) -> Result<Comparison> {
        let store = group.view().store();
        let sequence = store.sequence().0;
        let namespace = position.namespace.clone();
        let start = position.start.clone();
        let names = store.namespaces();
        let own = blocking(move || digest_part(&store, sequence, &namespace, &start, None, PART_BYTES));
        let (own, end) = own.await?;
        let state = group.state();
        let me = self.node.me.now().node_id;
        let asked = state.members.iter().filter(|member| member.info.id != me).map(|member| async {
            let id = member.info.id;
            let address = &member.info.address;
            let request = wire::DigestRequest {
                header: Some(self.node.me.header(id)),
                sequence,
                namespace: position.namespace.clone(),
                start: position.start.clone(),
                end: end.clone(),
            };
            let mut client = peers::client(self.node.channel(address).ok()?);
            // An older node does not know this call. A replica that lags behind is asked again with the next
            // part.
            let answer = env::timeout(ANSWER_MAX, client.digest(request)).await.ok()?.ok()?.into_inner();
            Some((id, Digest { checksum: answer.checksum, rows: answer.rows }))
        });
        let mut parts: Vec<(u32, Digest)> = join_all(asked).await.into_iter().flatten().collect();
        parts.push((me, own));
        let next = match end {
            Some(start) => Some(Position { namespace: position.namespace.clone(), start }),
            // Namespaces are compared in the order of their names, after the default keyspace.
            None => {
                let namespace = names.into_iter().filter(|name| *name > position.namespace).min();
                namespace.map(|namespace| Position { namespace, start: Bytes::new() })
            }
        };
        Ok(Comparison { differing: differing(&parts), next })
    }

    /// Computes the checksum of a part of this replica, for the leader.
    pub(crate) async fn digest(&self, request: wire::DigestRequest) -> Result<wire::DigestResponse> {
        let group = self.node.group()?;
        group.check(request.header.as_ref())?;
        let late = |_| Error::new(ErrorKind::TimedOut, "this replica has not applied that commit yet");
        env::timeout(ANSWER_MAX, group.view().sequence(request.sequence)).await.map_err(late)??;
        let store = group.view().store();
        let (digest, _) = blocking(move || {
            let wire::DigestRequest { sequence, namespace, start, end, .. } = request;
            // Without `end` the part extends to the last key.
            digest_part(&store, sequence, &namespace, &start, end.as_ref(), usize::MAX)
        })
        .await?;
        Ok(wire::DigestResponse { checksum: digest.checksum, rows: digest.rows })
    }
}

/// The nodes that differ from the majority; all nodes if there is no majority.
fn differing(parts: &[(u32, Digest)]) -> Vec<u32> {
    let same = |part: &Digest| parts.iter().filter(|(_, other)| other == part).count();
    let right = parts.iter().map(|(_, part)| part).find(|part| same(part) * 2 > parts.len());
    parts.iter().filter(|(_, part)| Some(part) != right).map(|(id, _)| *id).collect()
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let ended = |_| Err(Error::new(ErrorKind::Stopped, "the node is shutting down"));
    env::spawn_blocking(work).await.unwrap_or_else(ended)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A restarted replica replayed its whole log for a view, and then discarded that view.
    #[test]
    fn a_commit_before_the_history_is_refused_without_a_replay() {
        let dir = tempfile::tempdir().unwrap();
        let options = pentad_engine::Options::new().checkpoint_bytes(0);
        let store = options.open(dir.path()).unwrap();
        for _ in 0..3 {
            store.put("key", "value").unwrap();
        }
        store.close().unwrap();
        let store = options.open(dir.path()).unwrap();
        let refused = digest_part(&store, 1, "", &Bytes::new(), None, PART_BYTES).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Unavailable);
        assert!(store.needs_replay(Sequence(1)), "no replayed index is cached");
    }

    #[test]
    fn one_of_three_is_odd_and_of_two_nobody_knows_which() {
        let part = |checksum| Digest { checksum, rows: 1 };
        assert_eq!(differing(&[(1, part(7)), (2, part(7)), (3, part(7))]), [0; 0]);
        assert_eq!(differing(&[(1, part(8)), (2, part(7)), (3, part(7))]), [1]);
        assert_eq!(differing(&[(1, part(8)), (2, part(7))]), [1, 2]);
        assert_eq!(differing(&[(1, part(8))]), [0; 0]);
    }
}
