//! The limits of a token hold in every protocol.

use std::fmt::Debug;

use pentad_any::{AsyncStore, Batch, Bytes, ErrorKind, Expect, TableDefinition};
use pentad_client::Transport as _;
use pentad_client::wire::cluster_client::ClusterClient;
use pentad_client::wire::{self, Bounds, StatusRequest, WithinRequest, call, within_request::Kind as Read};
use pentad_etcd::wire as etcd;
use pentad_etcd::wire::kv_client::KvClient;
use pentad_etcd::wire::lease_client::LeaseClient;
use pentad_etcd::wire::maintenance_client::MaintenanceClient;
use pentad_etcd::wire::request_op::Request as Op;
use pentad_keyspace::Consistency;

use super::certs::{done, errors, refused};
use super::protocols::{Served, field, with_header};
use crate::cluster::processes::pentad_at;

/// The id of a lease of another client.
const LEASE: i64 = 7;

/// Requests and their answers.
#[derive(Default)]
struct Transcript(Vec<String>);

impl Transcript {
    /// Adds an answer without its times and its positions in the log, which all clients share.
    fn add(&mut self, request: impl Debug, answer: impl Debug) {
        const SHARED: [&str; 8] = [
            "sequence",
            "revision",
            "_index",
            "_ns",
            "_ago",
            "oldest_batch",
            "oldest_readable",
            "in_seconds",
        ];
        let mut line = format!("{request:?} => ");
        let mut is_shared = false;
        for part in format!("{answer:?}").split_inclusive(':') {
            let rest = || part.trim_start_matches(" Some(").trim_start().trim_start_matches(char::is_numeric);
            line.push_str(if is_shared { rest() } else { part });
            is_shared = SHARED.iter().any(|name| part.trim_end_matches(':').ends_with(name));
        }
        self.0.push(line);
    }
}

async fn ask_native(served: &Served, token: &str, answers: &mut Transcript) {
    let client = served.client(token).await;
    let mut cluster = ClusterClient::new(served.channel(&served.cluster.endpoints()).await);
    let status =
        cluster.status(with_header(StatusRequest {}, "authorization", &format!("Bearer {token}"))).await;
    let status = status.unwrap().into_inner();
    answers.add("status", (status.live_keys, status.disk_free_bytes));
    let keyspace = client.keyspace();
    answers.add("namespaces", keyspace.namespaces(Consistency::Linearizable).await);
    for namespace in ["", "orders", "secret"] {
        let read =
            |kind| client.call(call::Kind::Within(WithinRequest { namespace: namespace.to_owned(), kind }));
        let batch = || {
            let mut batch = Batch::new();
            batch.in_namespace(namespace);
            batch
        };
        answers.add((namespace, "extent"), read(Some(Read::Extent(Default::default()))).await);
        answers.add((namespace, "no keys"), read(Some(Read::GetMulti(Default::default()))).await);
        answers.add((namespace, "empty write"), keyspace.commit(batch()).await);
        answers.add((namespace, "unknown read"), read(None).await);
        for key in ["", "shop/", "secret/", "secret/a"].map(Bytes::from) {
            let range = wire::RangeRequest { bounds: Some(Bounds::prefix(&key)), ..Default::default() };
            for request in [
                Read::Get(wire::GetRequest { key: key.clone(), ..Default::default() }),
                Read::Describe(wire::DescribeRequest { key: key.clone(), ..Default::default() }),
                Read::Range(range.clone()),
                Read::Range(wire::RangeRequest { count_only: true, ..range.clone() }),
                Read::Range(wire::RangeRequest { estimate_only: true, ..range }),
            ] {
                answers.add((namespace, &request), read(Some(request.clone())).await);
            }
            let mut condition = batch();
            condition.when(&key, Expect::Present);
            answers.add((namespace, "condition", key), keyspace.commit(condition).await);
        }
        let mut limited = batch();
        limited.put("shop/new", "").delete("shop/a").put("shop/a", "own");
        limited.keys_max = Some(1);
        answers
            .add((namespace, "limit of keys"), keyspace.commit(limited).await.map(|outcome| outcome.applied));
    }
}

fn ask_redis(served: &Served, token: &str, answers: &mut Transcript) {
    let mut redis = served.redis();
    assert_eq!(redis.ask(&format!("AUTH {token}")), "+OK");
    let mut ask = |commands: &str| answers.add(commands, redis.ask(commands));
    for command in ["DBSIZE", "INFO", "KEYS shop/*", "SCAN 0 MATCH shop/*", "SELECT secret", "SELECT 0"] {
        ask(command);
    }
    for command in ["KEYS *", "KEYS secret/*", "SCAN 0", "RANDOMKEY", "FLUSHDB"] {
        ask(command);
    }
    let on_a_key = "GET K,MGET shop/a K,EXISTS K,TTL K,TYPE K,STRLEN K,GETRANGE K 0 1,SET K v,SET K v NX,SETNX K v,\
        MSET shop/a own K v,MSETNX shop/b v K v,DEL K,UNLINK K,GETDEL K,GETEX K,GETSET K v,INCR K,APPEND K v,\
        SETRANGE K 0 v,EXPIRE K 9,PERSIST K,RENAME K shop/b,RENAMENX shop/a K,COPY K shop/b,COPY shop/a K";
    for command in on_a_key.replace(" K", " secret/a").split(',') {
        ask(command);
        ask(&format!("MULTI\n{command}\nEXEC"));
        ask(&format!("EVAL 'return redis.call(unpack(ARGV))' 0 {command}"));
    }
    ask("WATCH secret/a");
    ask("PSUBSCRIBE __key*");
}

fn transaction(operations: impl IntoIterator<Item = Op>) -> etcd::TxnRequest {
    let success = operations.into_iter().map(|request| etcd::RequestOp { request: Some(request) }).collect();
    etcd::TxnRequest { success, ..Default::default() }
}

fn etcd_delete(key: &'static str, end: &'static str) -> Op {
    Op::RequestDeleteRange(etcd::DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        prev_kv: false,
    })
}

async fn ask_etcd(served: &Served, token: &str, answers: &mut Transcript) {
    let channel = served.channel(&served.etcd).await;
    let mut kv = KvClient::new(channel.clone());
    let range = |key: &'static str, end: &'static str| {
        Op::RequestRange(etcd::RangeRequest { key: key.into(), range_end: end.into(), ..Default::default() })
    };
    let put = etcd::PutRequest { key: "secret/a".into(), ..Default::default() };
    let compare = etcd::Compare { key: "secret/a".into(), ..Default::default() };
    for operation in [
        range("shop/", "shop0"),
        range("secret/", "secret0"),
        etcd_delete("secret/", "secret0"),
        etcd_delete("secret/a", ""),
        Op::RequestPut(etcd::PutRequest { ignore_value: true, ..put.clone() }),
        Op::RequestPut(etcd::PutRequest { key: "shop/a".into(), lease: LEASE, ..put.clone() }),
        Op::RequestPut(put),
        Op::RequestTxn(etcd::TxnRequest { compare: vec![compare], ..Default::default() }),
        Op::RequestTxn(transaction([etcd_delete("secret/", "secret0")])),
    ] {
        for request in [transaction([operation.clone()]), transaction([range("shop/a", ""), operation])] {
            let answer = kv.txn(with_header(request.clone(), "token", token)).await;
            answers.add(request, plain(answer));
        }
    }
    let status = MaintenanceClient::new(channel.clone())
        .status(with_header(etcd::StatusRequest {}, "token", token))
        .await;
    answers.add("status of etcd", plain(status));
    let mut leases = LeaseClient::new(channel);
    let request = etcd::LeaseTimeToLiveRequest { id: LEASE, keys: true };
    answers.add("lease", plain(leases.lease_time_to_live(with_header(request, "token", token)).await));
    answers.add(
        "leases",
        plain(leases.lease_leases(with_header(etcd::LeaseLeasesRequest {}, "token", token)).await),
    );
}

async fn ask_d_engine(served: &Served, token: &str, answers: &mut Transcript) {
    let key = field(1, "secret/a");
    for (method, message) in [
        ("HandleClientRead", field(2, "secret/a")),
        ("HandleClientScan", field(2, "secret/")),
        ("HandleClientScan", Vec::new()),
        ("Watch", field(2, "secret/a")),
        ("HandleClientWrite", field(2, field(2, &key))),
        ("HandleClientWrite", field(2, field(3, &key))),
    ] {
        let answer = served.d_engine(token, method, message.clone()).await;
        answers.add((method, message), answer.map_err(|status| status.to_string()));
    }
}

/// An answer of gRPC without its headers, which have the date.
fn plain<T>(answer: Result<tonic::Response<T>, tonic::Status>) -> Result<T, (tonic::Code, String)> {
    answer.map(tonic::Response::into_inner).map_err(|status| (status.code(), status.message().to_owned()))
}

async fn ask_all(served: &Served, tokens: &[String]) -> Vec<String> {
    let mut answers = Transcript::default();
    for token in tokens {
        ask_native(served, token, &mut answers).await;
        ask_redis(served, token, &mut answers);
        ask_etcd(served, token, &mut answers).await;
        ask_d_engine(served, token, &mut answers).await;
    }
    answers.0
}

/// Regression: a read-only token for one prefix revealed foreign keys by deletes in a `Txn` of etcd. It
/// counted them by `stats`, `DBSIZE`, `INFO`, the status, estimates and a limit of keys, and it found foreign
/// namespaces and leases.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn f24_a_limited_token_gets_the_same_answers_whether_foreign_keys_exist_or_not() {
    let served = Served::start();
    let admin_token = served.token(&["--scope", "admin"]);
    let admin = AsyncStore::new(served.client(&admin_token).await.keyspace());
    admin.open_namespace("orders").await.unwrap();
    let mut own = Batch::new();
    own.put("shop/a", "own").in_namespace("orders").put("shop/a", "own").put("shop/new", "");
    admin.commit(own).await.unwrap();
    let tokens = [
        served.token(&["--scope", "read", "--prefix", "shop/"]),
        served.token(&["--scope", "write", "--prefix", "shop/"]),
        served.token(&["--scope", "read,write", "--prefix", "shop/"]),
        served.token(&["--scope", "read,write", "--prefix", "shop/", "--namespace", "orders"]),
    ];
    let without = ask_all(&served, &tokens).await;

    admin.open_namespace("secret").await.unwrap();
    let mut foreign = Batch::new();
    for namespace in ["", "orders", "secret"] {
        foreign
            .in_namespace(namespace)
            .put("secret/a", "1".repeat(100_000))
            .put("shop", "1")
            .put("shop0", "1");
    }
    admin.commit(foreign).await.unwrap();
    let grant = with_header(etcd::LeaseGrantRequest { id: LEASE, ttl: 3_600 }, "token", &admin_token);
    LeaseClient::new(served.channel(&served.etcd).await).lease_grant(grant).await.unwrap();
    let with = ask_all(&served, &tokens).await;

    let differing: Vec<_> = without.iter().zip(&with).filter(|(without, with)| without != with).collect();
    assert!(differing.is_empty(), "{differing:#?}");
    for own in
        ["\"DBSIZE\" => \":1\"", "db0:keys=1", "live_keys: 1,", "Estimate { keys: 1, bytes: 9 }", "b\"own\""]
    {
        assert!(with.iter().any(|line| line.contains(own)), "a token sees its own keys: {own}");
    }
    assert_eq!(admin.len().await.unwrap(), 4);
}

/// Regression: a token with the scope write alone could delete a prefix, but `pentad del KEY`, `DEL` of Redis
/// and a delete in a `Txn` of etcd read the key first, and were refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_write_token_deletes_single_keys_in_every_protocol() {
    let served = Served::start();
    let token = served.token(&["--scope", "write"]);
    let mut redis = served.redis();
    redis.ask(&format!("AUTH {token}"));
    assert_eq!(redis.ask("MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1 i 1 j 1"), "+OK");

    let file = served.certs.path("token");
    std::fs::write(&file, &token).unwrap();
    let options =
        ["--certs", &served.certs.client(), "--token-file", file.to_str().unwrap(), "--json", "del"];
    let del = |keys: &[&str]| pentad_at(&served.cluster.endpoints(), &[&options, keys].concat());
    done(&del(&["a"]));
    refused(&del(&["a"]), "there is no key \"a\"");
    done(&del(&["b", "c", "b"]));
    let partly = del(&["c", "d"]);
    assert_eq!(partly.status.code(), Some(1));
    assert!(errors(&partly).contains("lacked 1 of these keys"), "{}", errors(&partly));

    assert_eq!(
        redis.ask("DEL e absent\nEXPIRE f 100\nMULTI\nUNLINK f\nDEL g g\nEXEC"),
        ":1\n:1\n+OK\n+QUEUED\n+QUEUED\n[:1 :1]"
    );
    for reading in ["EXISTS h", "STRLEN h", "TTL h", "GETDEL h", "SETNX h 1", "EXPIRE h 9 GT", "WATCH h"] {
        assert!(redis.ask(reading).contains("lacks the scope read"), "{reading}");
    }

    let request = with_header(transaction([etcd_delete("h", ""), etcd_delete("i", "j")]), "token", &token);
    KvClient::new(served.channel(&served.etcd).await).txn(request).await.unwrap();
    served.d_engine(&token, "HandleClientWrite", field(2, field(2, field(1, "j")))).await.unwrap();
    assert_eq!(done(&served.cluster.pentad(&["scan"])), "");
}

/// Regression: a command that the token did not permit failed all commands of its pipeline.
#[test]
fn a_refused_command_of_redis_fails_alone() {
    let served = Served::start();
    let mut redis = served.redis();
    redis.ask(&format!("AUTH {}", served.token(&["--scope", "read,write", "--prefix", "shop/"])));
    let replies = redis.ask("SET shop/a 1\nGET other\nGET shop/a");
    let words: Vec<_> = replies.lines().filter_map(|reply| reply.split(' ').next()).collect();
    assert_eq!(words, ["+OK", "-NOPERM", "1"]);
}

/// Regression: a token with a prefix could not subscribe to the changes of its own keys.
#[cfg_attr(not(feature = "scripts"), ignore = "needs Lua")]
#[test]
fn scripts_blocks_and_channels_of_redis_stay_within_the_token() {
    let served = Served::start();
    let connect = |rights: &[&str]| {
        let mut redis = served.redis();
        assert_eq!(redis.ask(&format!("AUTH {}\nSELECT 1", served.token(rights))), "+OK\n+OK");
        redis
    };
    let limited = |scope| connect(&["--scope", scope, "--prefix", "shop/", "--namespace", "1"]);
    let (mut admin, mut writer, mut reader) =
        (connect(&["--scope", "admin"]), limited("read,write"), limited("read"));
    let script = "EVAL 'return redis.call(unpack(ARGV))' 0";
    assert_eq!(writer.ask(&format!("{script} INCR shop/n")), ":1");
    assert_eq!(reader.ask(&format!("{script} GET shop/n")), "1");
    for command in ["GET other", "SET other 1", "KEYS *", "FLUSHDB", "PUBLISH other x"] {
        assert!(writer.ask(&format!("{script} {command}")).starts_with("-NOPERM"), "{command}");
    }
    for command in [
        "SCRIPT FLUSH",
        "PUBSUB CHANNELS",
        "PUBSUB NUMSUB other",
        "SUBSCRIBE other",
        "SELECT 2",
        "MEMORY USAGE other",
    ] {
        assert!(writer.ask(command).starts_with("-NOPERM"), "{command}");
    }
    assert!(reader.ask("PUBLISH shop/news x").starts_with("-NOPERM"));
    admin.ask("SET other 1");
    assert!(
        writer
            .ask("WATCH shop/none\nMULTI\nINCR shop/n\nDBSIZE\nKEYS shop/*\nEXEC")
            .ends_with("[:2 :1 [shop/n]]")
    );

    assert_eq!(reader.ask("PSUBSCRIBE *"), "[psubscribe * :1]");
    assert_eq!(admin.ask("PUBLISH other x\nSET other 2\nSELECT 0\nPUBLISH shop/news x"), ":0\n+OK\n+OK\n:0");
    assert_eq!(writer.ask("PUBLISH shop/news y\nDEL shop/n"), ":1\n:1");
    assert_eq!(reader.reply(), "[pmessage * shop/news y]");
    assert_eq!(reader.reply(), "[pmessage * __keyspace@1__:shop/n del]");
}

/// The first token could not put a row until another one had recorded a key type.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn limited_tokens_write_tables_and_record_the_types_that_they_cover() {
    let served = Served::start();
    let mut answers = Vec::new();
    for rights in [&["--scope", "write"][..], &["--scope", "read,write", "--prefix", "order"]] {
        let store = AsyncStore::new(served.client(&served.token(rights)).await.keyspace());
        store.table(TableDefinition::<u64, u8>::new("orders")).put(1, 1).await.unwrap();
        answers.push(store.table(TableDefinition::<i64, u8>::new("orders")).get(1).await.unwrap_err().kind());
    }
    assert_eq!(answers, [ErrorKind::PermissionDenied, ErrorKind::WrongType]);
}
