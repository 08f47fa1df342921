//! The Redis protocol on a Pentad node: Redis clients read and write the same keys as all others.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Add this crate to serve
//! Redis clients from a node inside your program.
//!
//! ```no_run
//! use pentad_cluster_backend::Node;
//! use pentad_redis::Redis;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("data").start()?;
//! let address = node.serve_protocol("127.0.0.1:6379", Redis::default()).await?;
//! println!("redis-cli -p {}", address.port());
//! # Ok(())
//! # }
//! ```
//!
//! The node answers a write once the write is on the disks of a majority of the nodes.
//! `docs/guide/redis.md` lists the commands, and says where they differ from Redis.
//! `EVAL` needs the Cargo feature `scripts`.
//!
//! A Redis *database* is a namespace of the store, and database 0 is the main keyspace. The other
//! *interfaces* are the other ways to reach the same keys, such as Pentad's own protocol and that of etcd.
//!
//! The rest of this page is a reference for the details. To follow a command through the code, start with
//! `session.rs`.
//!
//! # The rights of tokens
//!
//! A client sends its *token* as the password of `AUTH`. A token has *scopes* (`read`, `write`, `admin`), and
//! may be limited to one namespace or to a prefix of keys.
//!
//! A token with the scope `write` alone can use these commands:
//!
//! - `SET` without `NX`, `XX`, `GET` and `KEEPTTL`;
//! - `SETEX`, `PSETEX`, `MSET`, `DEL`, `UNLINK` and `FLUSHDB`;
//! - `EXPIRE` and its variants, without options;
//! - `PUBLISH`, and `DBSIZE` outside of `MULTI` and scripts.
//!
//! For a token with a prefix, `DBSIZE` and `INFO` count only its keys. `KEYS` and `SCAN` need a pattern that
//! begins with the prefix. The node refuses `RANDOMKEY` and `FLUSHDB`.
//!
//! A channel counts as a key in the database of its publisher. A token publishes on the channels that it may
//! write, and receives the messages and notifications that it may read. Only a token for all keys can use
//! `SCRIPT FLUSH`, `PUBSUB CHANNELS` and `PUBSUB NUMPAT`, publish on a notification channel, or see the
//! counters of `INFO`. `CLIENT LIST` and `CLIENT KILL` (`docs/operations/clients.md`) need the scope `admin`.
//!
//! # Concurrent writes
//!
//! A node runs the waiting writes of its clients as one transaction, called a *batch*. If the batch conflicts
//! with a write of another node, the node queues at the leader for a turn on the keys, and runs the batch
//! again (`docs/guide/transactions.md`). So the clients of all nodes get similar shares of a hot key.
//!
//! If one write waits for a turn, its whole batch waits too. Later writes go on after half a second.
//!
//! If a batch writes a key several times, the batch log and the watches of other interfaces show only the
//! last value.
//!
//! # Scripts
//!
//! - The libraries are `string`, `table`, `math`, `bit`, `bit32`, `cjson` and `redis`. `cjson` has `encode`,
//!   `decode` and `null`, and sorts the members of an object.
//! - A number becomes text with the fewest digits that read back exactly. Redis rounds to 14 digits in
//!   `cjson.encode`, `tostring` and `..`; `string.format('%.14g', n)` gives the same text in both.
//! - The interpreter is Luau, a dialect of Lua 5.1. Its error messages and the sequence of `math.random`
//!   differ. So do the order of `pairs`, the length of a table with gaps, and `string.find` and `table.insert`
//!   at a position out of range.
//! - As in later versions of Lua, `\x`, `\u`, `\z`, the class `%g`, `__len` and the base of `math.log` have an
//!   effect, and `gsub` refuses a stray `%` in a replacement.
//! - These fail with an error that names them: `struct`, `cmsgpack`, `coroutine`, `load`, `loadstring`,
//!   `collectgarbage`, `gcinfo`, `arg`, `string.dump`, the settings of `cjson`, `redis.acl_check_cmd`,
//!   `redis.setresp(3)`, `redis.set_repl` without `REPL_ALL`, and `#!lua` flags.
//! - `pcall` catches neither an error of the store nor a limit. The script fails and writes nothing.
//! - A script has 1 MiB of source, 64 MiB of memory and 5 seconds. At a limit it fails and writes nothing, so
//!   there is no `SCRIPT KILL`.
//! - A script that has run for 50 ms, or 1 s on a bucket, counts as slow. The scripts of a pipeline share
//!   this time. A slow script starts again on a second thread and commits alone. There it delays only the
//!   other slow scripts of its token and database.
//! - After a conflict the script runs again, and only the last run has an effect.
//! - `PUBLISH` in a script sends after the commit. It returns the subscribers of that channel on this node.
//! - A node keeps 10,000 scripts or 32 MiB in memory, and asks the other nodes before it answers `NOSCRIPT`.
//!
//! # Notifications and lost messages
//!
//! - Writes through other interfaces appear as one `set` or `del` for each key of a commit. So do writes
//!   through a node that has restarted or is unreachable.
//! - `FLUSHDB` sends a `del` for each key. The events `new` and `keymiss` do not exist.
//!
//! A node disconnects a subscriber rather than skip a message. That happens if the subscriber lags by 32 MiB,
//! if a publisher could not reach the subscriber's node, or if the subscriber's namespace is dropped. In two
//! cases a subscriber loses messages and stays connected:
//!
//! - The publisher's node could not reach the subscriber's node, and crashes before it can report the loss.
//! - Another interface creates a namespace. A node looks for such namespaces only every 200 ms. Until then it
//!   misses the expiries there, and it never sees a namespace that is dropped again within that time.
//!
//! An unreachable member delays `PUBLISH` once, by at most 5 seconds.
//!
//! # Tests
//!
//! `cargo test -p pentad-redis` sends the same random pipelines, transactions and scripts to Pentad and to a
//! real Redis, if `redis-server` is installed. It compares every reply and notification: in RESP2 and RESP3,
//! with three connections and databases, across a restart, and on three nodes.
//!
//! # Differences of single commands
//!
//! | subject | difference |
//! | --- | --- |
//! | pipelines | The pipelined writes of a connection share one commit, if they arrive together. |
//! | | While a client reads no replies, its requests wait in a file in `TMPDIR`. |
//! | | When these files reach 4 GiB together, or half of their available space, the node disconnects the client with the longest file. |
//! | `MULTI` | A refused `SELECT` discards the block. Commands without keys, such as `PUBLISH`, `INFO` and `AUTH`, run after the commit. |
//! | `SCAN` | Keys come in order. One call examines at most 10,000 keys, whatever its `COUNT`. |
//! | | A cursor works on every node. If its own node has stopped, or made 10,000 newer ones, the scan starts over and repeats keys. |
//! | `KEYS` | It refuses to list more than 1,000,000 keys. |
//! | `RANDOMKEY` | From 64 keys on, the keys have different probabilities. |
//! | `INCRBYFLOAT` | It takes no hexadecimal numbers. On every processor, its sums are those of Redis on x86-64. |
//! | `MEMORY USAGE` | It returns the bytes of the key and its value. |
//! | `INFO` | Counters describe one node. `used_memory` is its resident memory, or its bounded size (`docs/operations/size.md`). `expires` and `avg_ttl` are estimates from the first 1,000 keys. |
//! | `AUTH` | A node without tokens refuses it. The user name is ignored. |
//!
//! # The fields of `CLIENT LIST`
//!
//! | field | meaning |
//! | --- | --- |
//! | `id` | the number of the connection; `client` in the log |
//! | `addr`, `laddr` | the address of the client, and the address of the port |
//! | `protocol` | `pentad`, `redis`, `etcd`, `d-engine`, or `peer` for another node |
//! | `user` | the id of the last token; `default` for full access; empty before the first admitted call |
//! | `tot-mem` | the bytes of its requests and replies |
//! | `tot-net-in`, `tot-net-out`, `tot-cmds`, `slow-cmds` | its bytes, calls and slow calls so far |
//! | `age`, `idle`, `cmd` | the seconds since it opened and since its last call ended, and the name of that call |
//! | `locks`, `lock-age` | the number of its open `begin_write` transactions, and the seconds for which it has held the oldest |
//! | `name`, `db`, `sub` | the name, the database and the number of subscriptions of a Redis client |
//! | `flags` | `P` for a subscriber, `S` for another node, and otherwise `N` |

#![forbid(unsafe_code)]

mod arguments;
mod backlog;
mod batcher;
mod commands;
mod cursors;
mod databases;
#[cfg(doctest)]
mod guide;
mod invocation;
mod link;
mod long_double;
mod pattern;
mod peers;
mod permission;
mod pubsub;
mod random;
mod refusal;
mod reply;
mod request;
mod scripts;
mod server;
mod session;
mod words;

pub use server::Redis;
