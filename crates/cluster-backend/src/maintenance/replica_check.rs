//! Finds replicas that differ: the leader compares all replicas in the background, one part after the other.
//!
//! A *part* is a range of keys in one namespace, with about 4 MiB of keys and values. All replicas hold the
//! same entries at the same commit, so one comparison works like this:
//!
//! 1. The leader computes the *digest* of the next part at its newest commit: a checksum and the number of
//!    rows. That also determines where the part ends.
//! 2. It asks every other member for the digest of that range at that commit. `Health::digest` answers there.
//! 3. It compares the digests that have arrived.
//!
//! Invariants: nothing waits for the comparison, and it reads only a few MiB at a time. A difference is
//! reported only after three comparisons of a part in a row have found one, each at the newest commit of its
//! time. The report names the replicas that differ from the majority of those that have answered, or all of
//! those if they have no majority. Nothing is repaired: the operator has to replace the node.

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
const ROUND_PAUSE_FACTOR: u32 = 60;
/// How many times in a row a part must differ before the difference is reported.
const DIFFERENCES_IN_A_ROW: usize = 3;
/// How long a replica may take to apply the commit, and to respond.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The checksum of a part of a keyspace on one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Digest {
    checksum: u32,
    rows: u64,
}

/// Computes the digest of the keys of `namespace` from `start` up to, but without, `end`, at the commit
/// `sequence`.
///
/// Stops when it has read `bytes_max` bytes, and then also returns the first key that it left out.
fn digest_part(
    store: &Store,
    sequence: u64,
    namespace: &str,
    start: &Bytes,
    end: Option<&Bytes>,
    bytes_max: usize,
) -> Result<(Digest, Option<Bytes>)> {
    // Before the history, the time of a view depends on the replica, so equal replicas could disagree about
    // expired keys.
    let check_history = || match store.oldest_readable() {
        Some(oldest) if oldest <= Sequence(sequence) => Ok(()),
        _ => Err(Error::new(ErrorKind::Unavailable, "the history of this replica begins after that commit")),
    };
    // This check spares the replay that `at` would make for an older commit.
    check_history()?;
    let view = keyspace(store, namespace)?.at(Sequence(sequence))?;
    // The history may have moved past the commit since the first check.
    check_history()?;

    let end_bound = end.map_or(Bound::Unbounded, |end| Bound::Excluded(end.clone()));
    let mut hasher = crc32fast::Hasher::new();
    let mut rows = 0;
    let mut bytes = 0;
    for row in view.range((Bound::Included(start.clone()), end_bound)) {
        let (key, value) = row?;
        if bytes >= bytes_max {
            return Ok((Digest { checksum: hasher.finalize(), rows }, Some(key)));
        }
        // A key without a deadline counts as the deadline 0.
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

/// The beginning of a part. The default is the first key of the main keyspace.
#[derive(Debug, Default)]
struct Position {
    /// Empty for the main keyspace.
    namespace: String,
    start: Bytes,
}

struct Comparison {
    /// The nodes that differ from the majority of the responses; all nodes if there is no majority.
    differing: Vec<u32>,
    /// Whether most of the responses agree.
    has_majority: bool,
    /// The beginning of the next part; `None` after the last part.
    next: Option<Position>,
}

/// Compares one part every `pause` while this node leads other members. Runs as long as the node does.
pub(crate) async fn run(health: Arc<Health>, pause: Duration) {
    let mut position = Position::default();
    // How many comparisons in a row have found a difference in the part at `position`.
    let mut differences_in_a_row = 0;
    loop {
        env::sleep(pause).await;
        let Ok(group) = health.node.group() else { continue };
        if !group.is_leader() || group.is_alone() {
            health.differences.forget_suspects();
            position = Position::default();
            differences_in_a_row = 0;
            continue;
        }
        let comparison = match health.compare(&group, &position).await {
            Ok(comparison) => comparison,
            // The namespace may have been dropped, for example. Begin again with the first part.
            Err(error) => {
                tracing::debug!(%error, "a part of the replicas was not compared");
                position = Position::default();
                differences_in_a_row = 0;
                continue;
            }
        };
        if !comparison.differing.is_empty() {
            differences_in_a_row += 1;
            if differences_in_a_row < DIFFERENCES_IN_A_ROW {
                // Compare this part again.
                continue;
            }
            report_difference(&health, &comparison, &position);
        }

        differences_in_a_row = 0;
        let is_last_part = comparison.next.is_none();
        position = comparison.next.unwrap_or_default();
        if is_last_part {
            health.differences.end_round();
            env::sleep(pause * ROUND_PAUSE_FACTOR).await;
        }
    }
}

/// Records for the log and the status that `comparison` has found a difference in the part at `position`.
fn report_difference(health: &Health, comparison: &Comparison, position: &Position) {
    let location = if position.namespace.is_empty() {
        format!("from the key {} on", pentad_engine::escape_key(&position.start))
    } else {
        format!("in the namespace {}", position.namespace)
    };
    if comparison.has_majority {
        health.differences.note_outvoted(&comparison.differing, &location);
    } else {
        health.differences.note_suspects(&comparison.differing, &location);
    }
}

impl Health {
    /// Compares the part that begins at `position` on all replicas that answer.
    async fn compare(&self, group: &Group, position: &Position) -> Result<Comparison> {
        let store = group.replica().store();
        let sequence = store.sequence().0;
        let namespace = position.namespace.clone();
        let start = position.start.clone();
        let namespaces = store.namespaces();
        let digest_own_part = move || digest_part(&store, sequence, &namespace, &start, None, PART_BYTES);
        let (own_digest, end) = blocking(digest_own_part).await?;

        let state = group.state();
        let me = self.node.me.now().node_id;
        let answers = state.members.iter().filter(|member| member.info.id != me).map(|member| async {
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
            // A member that fails or is late is left out of this comparison. It may just lag behind.
            let answer = env::timeout(ANSWER_MAX, client.digest(request)).await.ok()?.ok()?.into_inner();
            Some((id, Digest { checksum: answer.checksum, rows: answer.rows }))
        });
        let mut digests: Vec<(u32, Digest)> = join_all(answers).await.into_iter().flatten().collect();
        digests.push((me, own_digest));

        let next = match end {
            Some(start) => Some(Position { namespace: position.namespace.clone(), start }),
            // This namespace is done. The namespaces follow the main keyspace in the order of their names.
            None => {
                let namespace = namespaces.into_iter().filter(|name| *name > position.namespace).min();
                namespace.map(|namespace| Position { namespace, start: Bytes::new() })
            }
        };
        let differing = differing(&digests);
        let has_majority = differing.len() < digests.len();
        Ok(Comparison { differing, has_majority, next })
    }

    /// Answers the leader: waits for the commit that `request` names, and computes the digest of its part.
    pub(crate) async fn digest(&self, request: wire::DigestRequest) -> Result<wire::DigestResponse> {
        let group = self.node.group()?;
        group.check(request.header.as_ref())?;
        let timed_out = |_| Error::new(ErrorKind::TimedOut, "this replica has not applied that commit yet");
        env::timeout(ANSWER_MAX, group.replica().sequence(request.sequence)).await.map_err(timed_out)??;
        let store = group.replica().store();
        let (digest, _) = blocking(move || {
            let wire::DigestRequest { sequence, namespace, start, end, .. } = request;
            // The leader has chosen the end of the part, so no limit of bytes applies here. Without `end` the
            // part extends to the last key.
            digest_part(&store, sequence, &namespace, &start, end.as_ref(), usize::MAX)
        })
        .await?;
        Ok(wire::DigestResponse { checksum: digest.checksum, rows: digest.rows })
    }
}

/// The nodes whose digest differs from that of the majority; all nodes if there is no majority. `digests`
/// has the id and the digest of each node.
fn differing(digests: &[(u32, Digest)]) -> Vec<u32> {
    let count_of = |digest: &Digest| digests.iter().filter(|(_, other)| other == digest).count();
    let majority =
        digests.iter().map(|(_, digest)| digest).find(|digest| count_of(digest) * 2 > digests.len());
    digests.iter().filter(|(_, digest)| Some(digest) != majority).map(|(id, _)| *id).collect()
}

/// Runs `work` on a thread that may wait for the disk.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let stopped = |_| Err(Error::new(ErrorKind::Stopped, "the node is shutting down"));
    env::spawn_blocking(work).await.unwrap_or_else(stopped)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a restarted replica replayed its whole log for a view, and then discarded that view.
    #[test]
    fn a_commit_before_the_history_is_refused_without_a_replay() {
        let dir = tempfile::tempdir().unwrap();
        let options = pentad_engine::Options::new().checkpoint_bytes(0);
        let store = options.open(dir.path()).unwrap();
        for _ in 0..3 {
            store.put("key", "value").unwrap();
        }
        store.close().unwrap();

        // After the restart, commit 1 lies before the history.
        let store = options.open(dir.path()).unwrap();
        let refused = digest_part(&store, 1, "", &Bytes::new(), None, PART_BYTES).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Unavailable);
        assert!(store.needs_replay(Sequence(1)), "no replayed index is cached");
    }

    /// A majority singles out the replica that differs. Without a majority, every replica is reported.
    #[test]
    fn one_of_three_is_odd_and_of_two_nobody_knows_which() {
        let digest = |checksum| Digest { checksum, rows: 1 };
        let no_nodes: [u32; 0] = [];
        assert_eq!(differing(&[(1, digest(7)), (2, digest(7)), (3, digest(7))]), no_nodes);
        assert_eq!(differing(&[(1, digest(8)), (2, digest(7)), (3, digest(7))]), [1]);
        assert_eq!(differing(&[(1, digest(8)), (2, digest(7))]), [1, 2]);
        assert_eq!(differing(&[(1, digest(8))]), no_nodes);
    }
}
