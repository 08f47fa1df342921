//! The etcd v3 protocol on a Pentad node. etcd clients read and write the same keys as all other clients.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Add this crate to serve
//! etcd's clients from a node inside your program.
//!
//! ```no_run
//! use pentad_cluster_backend::Node;
//! use pentad_etcd::Etcd;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("data").whole_history(true).start()?;
//! let address = node.serve_protocol("127.0.0.1:2379", Etcd::default()).await?;
//! println!("etcdctl --endpoints={address} get --prefix ''");
//! # Ok(())
//! # }
//! ```
//!
//! A revision is the sequence of a commit plus one, and the history is the batch log. The *batch log* is the
//! end of the store's log, whose commits can be read by sequence. `docs/guide/etcd.md` lists what differs
//! from etcd. The sections below have the finer points.
//!
//! # The JSON gateway
//!
//! As in etcd, keys and values are standard base64 with padding, names of enums are in capitals, and unknown
//! fields are ignored. A malformed request gets status 400. The node also refuses three mistakes that etcd
//! lets pass: an unknown number as `result` or `target` of a comparison, two alternatives such as `version`
//! and `mod_revision` in one object, and a malformed later message of a stream.
//!
//! # Health
//!
//! `/version`, `/health`, `/livez` and `/readyz` need no token. The node reports the version 3.5.13.
//!
//! A member with a full disk (`docs/operations/recovery.md`) has the alarm `NOSPACE`. `/health` then fails on
//! that member, and on all members if it leads, unless the query has `exclude=NOSPACE`. The alarm ends by
//! itself when the disk has space; `alarm disarm` changes nothing.
//!
//! # Ranges
//!
//! The answer to a range may have up to 2 GiB. If its rows are in key order, the node sends them in parts,
//! and holds only the current parts in memory. The node holds all rows if they have another order, or if they
//! belong to a `Txn` or to `prev_kv`.
//!
//! # Transactions
//!
//! A `Txn` is atomic: it commits only if the keys and ranges of its comparisons are unchanged. Otherwise the
//! node evaluates the request again. After a second conflict the transaction queues at the leader, so a hot
//! key does not make it fail.
//!
//! `prev_kv`, ranges in a branch and counts of deleted keys cause no conflict. The node reads them from the
//! revision just before the commit. If the history has dropped that revision in the meantime, the call fails
//! with `UNKNOWN` and says that the transaction was committed.
//!
//! # Watches
//!
//! The answer to a progress request has the node's current revision, and follows all events up to it. As in
//! etcd, there is no answer before the start revision of a watch. Events at the compacted revision have no
//! previous values.
//!
//! A write causes work only for the watches of its keys.
//!
//! By default a connection holds up to 16,384 streams of watches and renewals. The limit is 16 times
//! `--streams-max`, and at least 1,024. The node refuses further streams with `RESOURCE_EXHAUSTED`, and still
//! answers other calls.
//!
//! The events of a revision are one message, unless the watch allows fragments. The node sends long values
//! from its files, without a copy. It cancels a watch whose message would exceed 2 GiB or 16,777,216 events.
//! It also cancels a watch of the JSON gateway at a value above 63 MiB. The reason for the cancellation names
//! the revision.
//!
//! If a client requires a leader, its streams end with "no leader" some seconds after its node has lost the
//! majority.
//!
//! # Leases
//!
//! One node, the lessor, keeps the deadlines in memory, so a renewal writes nothing. The lessor is the
//! leader, if the leader serves etcd. After an election or an outage, every lease gets its whole time to live
//! and two more seconds.
//!
//! One commit deletes a lease and its keys. Beyond 4 MiB of keys that takes several commits, and the lease
//! goes last. Other leases are renewed and expire meanwhile.
//!
//! A key leaves its lease when any interface deletes it or writes it again. The lessor deletes the entries of
//! such keys in a sweep. A sweep takes two seconds, and two more for every 1,000 leased keys.
//!
//! A token needs `read` and `write` to hold leases. A token with a prefix finds a lease only if the prefix of
//! the granting token begins with that prefix.
//!
//! # Tests
//!
//! `cargo xtask etcd` runs these programs unchanged, on three nodes with TLS:
//!
//! | program | steps |
//! | --- | --- |
//! | kube-apiserver 1.34 | consistent and streamed lists, custom resources, compaction, a killed leader, a restart of everything with 70 MB of Secrets |
//! | Patroni 4.1, PostgreSQL 18 | replication, a killed leader of Pentad, a failover, the return of the old primary |
//! | CoreDNS 1.8 | a record appears and disappears |
//!
//! `cargo test -p pentad-etcd` compares a node with a real etcd, if `etcd` is installed: 4,000 random calls,
//! watches around compactions, and the JSON gateway. On the node and on etcd, it also checks a history of
//! concurrent clients with leases, compactions and outages.
//!
//! # Smaller differences
//!
//! - A node becomes the lessor by a write. If the lessor stops while the disks are full, leases are neither
//!   renewed nor expired.
//! - `Status` reports sizes of 0 to a token with a prefix or a namespace.
//! - A member's client URL has the host of `--etcd`, or of `--advertise` if that is `0.0.0.0`. A member that
//!   is down and has not answered since this node's start is listed with its peer URL.

#![forbid(unsafe_code)]

mod cluster;
mod errors;
mod http;
mod kv;
mod leases;
mod member;
mod ranges;
mod revisions;
mod rows;
mod server;
mod session;
mod watch;
pub mod wire;

pub use leases::{NAMESPACE as LEASES, leased_keys};
pub use server::Etcd;
